"""The optional services of brokers that are paused, or were recently, after an unexpected exception."""

from collections.abc import Mapping

from rafka.core.api.describe_storage_response import DescribeStorageResponse
from rafka.core.shape import value


@value
class ServiceFailure:
    """The recent failures of one broker's service, either as a whole or in its work for one partition."""

    broker: int
    service: str
    topic: str | None
    """None, like `partition`, if the whole service is affected."""
    partition: int | None
    error: str
    """The type and message of the last exception."""
    failures: int
    retry_in_ms: int | None
    """None if the work is running again."""

    def __str__(self) -> str:
        scope = "" if self.topic is None else f" for {self.topic}-{self.partition}"
        times = "once" if self.failures == 1 else f"{self.failures} times"
        if self.retry_in_ms is None:
            state = "runs again"
        else:
            seconds = (self.retry_in_ms + 999) // 1000  # rounded up
            state = f"is retried in {seconds} s"
        return (
            f"broker {self.broker}: the {self.service} service has failed {times}{scope}, and {state} "
            f"({self.error!r}): report this bug with the line `service failed` from the broker's log"
        )


def service_failures(responses: Mapping[int, DescribeStorageResponse]) -> list[ServiceFailure]:
    """Return the failures that the brokers report. `responses` are by broker id."""
    return [
        ServiceFailure(
            broker,
            failure.service,
            failure.topic or None,
            failure.partition_index if failure.topic else None,
            failure.error,
            failure.failures,
            None if failure.retry_in_ms < 0 else failure.retry_in_ms,
        )
        for broker, response in sorted(responses.items())
        for failure in response.failed_services
    ]
