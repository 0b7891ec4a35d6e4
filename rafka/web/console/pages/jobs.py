"""The pages of the applications of `rafka.jobs`: their workers, and the jobs that wait, run or have failed."""

import msgspec
from starlette.responses import Response

from rafka.client.jobs.overview import (
    LISTED_STATES,
    application_names,
    count_jobs,
    jobs_in,
    moment_of,
    queue_load,
)
from rafka.client.jobs.records import JobStatus
from rafka.client.jobs.topics import JobTopics, is_application_name
from rafka.client.network.topology import Topology
from rafka.client.script import Steps
from rafka.web.console.page import INT32_MAX, PageError, PageRequest
from rafka.web.console.records.content import MASK
from rafka.web.console.records.scan import CODECS
from rafka.web.views import read_whole

PAGE_JOBS = 50


async def listing(page: PageRequest) -> Response:
    """Show the applications, with their workers and queues."""
    names = application_names(topic.name or "" for topic in (await page.admin.metadata(None)).topics)
    applications = page.listed(names)
    loads = {name: await page.admin.perform(queue_load, name, CODECS) for name in applications.rows}
    return page.render("group/job_applications.html", applications=applications, loads=loads)


async def application(page: PageRequest) -> Response:
    """Show an application's jobs in one state, oldest first."""
    name = page.text("application")
    if not is_application_name(name):
        raise PageError(f"There is no application {name[:100]}.", 404)
    state = page.choice("state", LISTED_STATES)
    start = page.number("start", 0, high=INT32_MAX)
    topic = JobTopics(name).states
    await page.topic(topic)
    load = await page.admin.perform(queue_load, name, CODECS)
    follower = page.state.views.follower(page.admin, topic)

    def read(topology: Topology) -> Steps[tuple[dict[str, int], list[JobStatus]] | None]:
        if not (yield from follower.advance(topology, CODECS)):
            return None
        return count_jobs(follower.index, load), list(jobs_in(follower.index, state, start, PAGE_JOBS))

    counts, jobs = await read_whole(page.admin, read)
    return page.render(
        "group/jobs.html",
        load=load,
        counts=counts,
        states=LISTED_STATES,
        state=state,
        jobs=list(map(_masked, jobs)) if page.settings.masks else jobs,
        moment_of=moment_of,
        more=page.link(start=start + PAGE_JOBS) if start + PAGE_JOBS < counts[state] else None,
    )


def _masked(job: JobStatus) -> JobStatus:
    """Hide what may quote an argument: an exception's text, and an id that the application has chosen."""
    error = job.error and job.error._replace(message=MASK, stack_trace="")
    return msgspec.structs.replace(job, error=error, id=job.id if job.enqueued_ms else MASK)
