"""A broker in memory with a SASL listener, and logins at it."""

from base64 import b64encode

from rafka.core.api.alter_user_scram_credentials_request import (
    AlterUserScramCredentialsRequest,
    ScramCredentialUpsertion,
)
from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.events import Connected
from rafka.core.security.sasl.client import SaslCredentials, SaslLogin
from rafka.core.security.sasl.scram import SCRAM_MECHANISMS
from rafka.core.types import ConnId
from rafka.net.assembly import add_listeners
from tests.core.node.world import Client, World

SHA256, SHA512 = SCRAM_MECHANISMS
SETTINGS = {
    "listeners": "PLAINTEXT://127.0.0.1:9092,SECURE://127.0.0.1:9093",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SECURE:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": f"PLAIN,{SHA256},{SHA512}",
    "listener.name.secure.plain.sasl.jaas.config": 'PlainLoginModule required user_alice="a-pw" user_bob="b-pw";',
}
ALICE = SaslCredentials("PLAIN", "alice", "a-pw")
BOB = SaslCredentials("PLAIN", "bob", "b-pw")


def upsertion(name, password, mechanism=SHA256, **fields):
    scram = SCRAM_MECHANISMS[mechanism]
    usual = {
        "iterations": 4096,
        "salt": b"salt",
        "salted_password": scram.salted_password(password, b"salt", 4096),
    }
    return ScramCredentialUpsertion(name=name, mechanism=scram.number, **usual | fields)


def token_login(created, mechanism=SHA256):
    return SaslCredentials(
        mechanism, created.token_id, b64encode(created.hmac).decode(), (("tokenauth", "true"),)
    )


class SaslClient(Client):
    def step(self, request, version=None):
        """Return the response, also if it is a delayed refusal; None if there is none."""
        correlation = self.send(request, version)
        self.world.run()
        if not self.sent:
            self.world.wait(200)
        return self.answers().get(correlation)

    def begin(self, credentials, steps):
        """Return a login after some of its steps."""
        login = SaslLogin(credentials, self.world.chance, self.world.now.mono)
        for _ in range(steps):
            login.answered(self.step(login.request), is_renewal=False)
        return login

    def log_in(self, credentials):
        """Return the last response of a login."""
        login = self.begin(credentials, 0)
        while login.request is not None:
            response = self.step(login.request)
            if response is None or response.error_code:
                break
            login.answered(response, is_renewal=False)
        return response

    @property
    def principal(self):
        return self.world.node.router.clients[self.conn].principal

    def is_served(self):
        return self.step(MetadataRequest(topics=[])) is not None


class SaslWorld(World):
    def __init__(self, **settings):
        super().__init__(**SETTINGS | settings)

    def boot(self):
        super().boot()
        add_listeners(self.server, self.node)

    def dial(self, credentials=None):
        """Connect to the SASL listener; log in if there are credentials."""
        conn = ConnId(1 + len(self.clients))
        client = self.clients[conn] = SaslClient(self, conn)
        self.server.handle(
            Connected(conn, f"127.0.0.1:{50_000 + conn}", "127.0.0.1", 9093, "SECURE"), self.now
        )
        self.run()
        assert credentials is None or client.log_in(credentials).error_code == 0
        return client

    def accepts(self, credentials):
        client = self.dial()
        is_accepted = client.log_in(credentials).error_code == 0
        assert (client.closed is None) == is_accepted == client.is_served()
        return is_accepted

    def alter(self, *upsertions, deletions=()):
        request = AlterUserScramCredentialsRequest(upsertions=list(upsertions), deletions=list(deletions))
        return {one.user: one.error_code for one in self.connect().ask(request).results}

    def outcomes(self):
        return {key[2]: count for key, count in self.node.context.services["authentication"].outcomes.items()}
