"""The error that an HTTP server answers with."""

from rafka.core.errors import RafkaError


class HttpError(RafkaError):
    """A refused request. code: an HTTP status, which two more digits may follow, as in Confluent's APIs."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(code, message)
        self.code = int(code)
        self.message = message

    def __str__(self) -> str:
        return self.message

    @property
    def status(self) -> int:
        return self.code if self.code < 1000 else self.code // 100
