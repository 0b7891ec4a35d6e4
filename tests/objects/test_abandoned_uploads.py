"""A listing of a cluster's folder aborts the multipart uploads that a killed broker has left there."""

import re
from datetime import UTC, datetime, timedelta

import pytest

from rafka.core.config.security.secret import Secret
from rafka.objects.abandoned_uploads import _SignedBucket, abort_abandoned_uploads
from rafka.objects.bucket import BucketSettings
from tests.objects.servers import FakeBucket, store_at


def hours_ago(hours):
    return datetime.now(UTC) - timedelta(hours=hours)


def finds_nothing_by_prefix(request):
    """Answer as MinIO does, which takes the prefix for a whole key."""
    return (200, "NoUploads") if re.search("prefix=[^&].*uploads=", request.path) else None


@pytest.mark.parametrize("trouble", [lambda _: None, finds_nothing_by_prefix])
def test_only_old_uploads_of_the_listed_cluster_are_aborted(trouble):
    with FakeBucket() as bucket:
        bucket.trouble = trouble
        bucket.unfinished_uploads = {
            "a/segments/01/old": hours_ago(25),
            "a/segments/01/running": hours_ago(23),
            "a/segments/012/of-another-cluster": hours_ago(25),
            "b/segments/01/of-another-program": hours_ago(25),
        }
        store = store_at(bucket)
        for folder in ("probe", "segments/01", "segments/01/bundles"):
            store.entries(folder, "", 1)
        assert bucket.aborted_uploads == ["/lake/a/segments/01/old"]


@pytest.mark.parametrize("error", [(403, "AccessDenied"), (501, "NotImplemented"), (200, "<")])
def test_a_listing_succeeds_where_uploads_cannot_be_listed(error):
    refused = []

    def refuse_uploads(request):
        if "uploads=" in request.path:
            refused.append(request.path)
            return error
        return None

    with FakeBucket() as bucket:
        bucket.trouble = refuse_uploads
        assert store_at(bucket).entries("segments/01", "", 1) == []
        assert len(refused) == 1


@pytest.mark.long
def test_a_real_store_accepts_the_requests(s3):
    given = s3.settings | {"secret_key": Secret(s3.settings["secret_key"])}
    settings = BucketSettings(**given, prefix="abandoned uploads")
    bucket, folder = _SignedBucket(settings), "abandoned uploads/segments/01/"
    created = bucket.request("POST", f"{folder}o", {"uploads": ""}).decode()
    bucket.request(
        "PUT", f"{folder}o", {"partNumber": "1", "uploadId": re.search("<UploadId>([^<]+)", created)[1]}
    )

    def unfinished():
        return bucket.request("GET", "", {"uploads": "", "prefix": folder}).count(b"<Upload>")

    abort_abandoned_uploads(settings, "segments/01", hours_ago(0))
    assert unfinished() == 1
    abort_abandoned_uploads(settings, "segments/01", hours_ago(-25))
    assert unfinished() == 0
