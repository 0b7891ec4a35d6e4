"""A bucket's settings and errors, as its users and the S3 connectors get them. tests/connect/bridges has a real store."""

import pytest
from obstore.exceptions import GenericError, PermissionDeniedError

from rafka.connect import FatalError, RetriableError, Secret, SettingError
from rafka.connect.connectors.s3.errors import connector_errors
from rafka.connect.connectors.s3.sink import S3Sink, S3SinkSettings
from rafka.connect.connectors.s3.source import S3Source, S3SourceSettings
from rafka.objects.bucket import BucketSettings, store_errors
from rafka.objects.errors import BucketSettingError, ObjectStoreRefusal, ObjectStoreUnavailable

GOOD = {"bucket": "b", "access_key": "a", "secret_key": Secret("s"), "endpoint": "http://127.0.0.1:1"}


@pytest.mark.parametrize(
    ("kind", "error"),
    [(BucketSettings, BucketSettingError), (S3SinkSettings, SettingError), (S3SourceSettings, SettingError)],
)
@pytest.mark.parametrize(
    ("name", "given", "problem"),
    [
        ("bucket", "b/folder", "expected the name alone"),
        ("prefix", "a/../b", "expected folders"),
        ("region", "eu west", "expected a name"),
        ("endpoint", "localhost:9000", "expected http://"),
        ("endpoint", "http://me:word@localhost", "a login does not belong"),
        ("access_key", "ä", "expected ASCII"),
        ("secret_key", Secret("ä"), "expected ASCII"),
    ],
)
def test_a_wrong_setting_is_named(kind, error, name, given, problem):
    with pytest.raises(error, match=f"^{name}: {problem}"):
        kind(**GOOD | {name: given})


@pytest.mark.parametrize(
    ("failure", "errors", "message"),
    [
        (PermissionDeniedError("no"), (ObjectStoreRefusal, FatalError), "the store refuses; .*: no"),
        (
            GenericError("status code: 503"),
            (ObjectStoreUnavailable, RetriableError),
            "the store: status code: 503",
        ),
    ],
)
def test_a_failure_says_whether_to_try_again(failure, errors, message):
    for translating, error in zip((store_errors, connector_errors), errors, strict=True):
        with pytest.raises(error, match=f"^{message}$"), translating():
            raise failure


def test_a_connector_without_its_ca_file_stops(tmp_path):
    given = GOOD | {"ca_file": tmp_path / "missing.pem"}
    sink, source = S3Sink(S3SinkSettings(**given), None), S3Source(S3SourceSettings(**given), None)
    for step in (sink.check, sink.open, source.check, lambda: source.open({})):
        with pytest.raises(FatalError, match=r"^cannot make a client for the bucket"):
            step()
