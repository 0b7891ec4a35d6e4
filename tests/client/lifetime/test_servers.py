"""All six kinds of writer and reader in the workers of real servers and pools, which are stopped with SIGTERM.

The Kafka producers linger for longer than a test takes, so only the end of a worker sends their records. Each
reader has finished its first poll, and is in the middle of its second, when the worker ends.
"""

import http.client
import os
import signal
import socket
import subprocess
import sys
from collections import Counter
from contextlib import closing, contextmanager, suppress

import pytest

from rafka.client import Admin, Producer
from tests.client.interfaces import until

JOBS = 8
KINDS = [
    f"{protocol} {style}" for protocol in ("kafka", "native") for style in ("blocking", "asyncio", "trio")
]
READ = """
    import asyncio, atexit, threading, trio
    from contextlib import closing, suppress
    JOBS, readers = TOPIC + "-jobs", []
    all_busy, is_ending = threading.Barrier(7, timeout=60), threading.Event()

    def handle_poll(records):
        for record in records:
            if record.offset == 5:
                all_busy.wait()
                is_ending.wait()
                raise InterruptedError

    def poll_four(reader):
        return reader.poll(1, 4) if hasattr(reader, "machine") else reader.poll(1, limit=4)

    def consumer_of(module, group):
        return module.Consumer(KAFKA, JOBS, group_id=group, auto_offset_reset="earliest")

    def read_blocking(reader):
        with suppress(InterruptedError), closing(reader):
            while True:
                handle_poll(poll_four(reader))

    async def read_async(reader):
        with suppress(InterruptedError):
            async with reader:
                while True:
                    handle_poll(await poll_four(reader))

    async def read_native(module, group):
        async with module.Client(NATIVE) as connection:
            await read_async(connection.join(group, JOBS))

    def start_readers():
        for kind, read in {
            "kafka-blocking": lambda group: read_blocking(consumer_of(client, group)),
            "kafka-asyncio": lambda group: asyncio.run(read_async(consumer_of(client.aio, group))),
            "kafka-trio": lambda group: trio.run(read_async, consumer_of(client.on_trio, group)),
            "native-blocking": lambda group: read_blocking(appender.join(group, JOBS)),
            "native-asyncio": lambda group: asyncio.run(read_native(native.aio, group)),
            "native-trio": lambda group: trio.run(read_native, native.on_trio, group),
        }.items():
            readers.append(threading.Thread(target=read, args=[f"{TOPIC}-{kind}"], daemon=True))
            readers[-1].start()
        all_busy.wait()

    @atexit.register
    def stop_readers(**_):
        is_ending.set()
        for reader in readers:
            reader.join()
"""
WORK = (
    READ
    + """
    import asyncio, trio
    import rafka.client.aio, rafka.client.on_trio, rafka.native.aio, rafka.native.on_trio
    producer = client.Producer(KAFKA, linger_ms=100_000)
    appender = native.Client(NATIVE)
    appender.ping()

    async def write(writer, value):
        async with writer:
            await writer.enqueue(TOPIC, value)

    def work_on_trio(job):
        trio.run(write, client.on_trio.Producer(KAFKA), f"kafka trio {job}")
        trio.run(write, native.on_trio.Client(NATIVE), f"native trio {job}")

    def work_blocking(job):
        if int(job) == 0:
            start_readers()
        producer.enqueue(TOPIC, f"kafka blocking {job}")
        appender.enqueue(TOPIC, f"native blocking {job}")

    def work(job):
        asyncio.run(write(client.aio.Producer(KAFKA), f"kafka asyncio {job}"))
        asyncio.run(write(native.aio.Client(NATIVE), f"native asyncio {job}"))
        work_on_trio(job)
        work_blocking(job)
"""
)
WSGI = """
    def app(environ, start_response):
        work(environ["PATH_INFO"][1:])
        start_response("200 OK", [])
        return []
"""
ASGI = """
    from contextlib import asynccontextmanager
    from starlette.applications import Starlette
    from starlette.responses import Response
    from starlette.routing import Route
    async_producer = client.aio.Producer(KAFKA, linger_ms=100_000)
    async_appender = native.aio.Client(NATIVE)

    @asynccontextmanager
    async def lifespan(app):
        with producer, appender:
            async with async_producer, async_appender:
                yield
                stop_readers()

    async def handle(request):
        job = request.path_params["job"]
        await asyncio.to_thread(work_on_trio, job)
        await async_producer.enqueue(TOPIC, f"kafka asyncio {job}")
        await async_appender.enqueue(TOPIC, f"native asyncio {job}")
        work_blocking(job)
        return Response()

    app = Starlette(routes=[Route("/{job}", handle)], lifespan=lifespan)
"""


@pytest.fixture(autouse=True)
def jobs(live, own):
    live.create_topic(f"{own}-jobs", 1)
    with Producer(live.bootstrap) as producer:
        producer.send_batch(f"{own}-jobs", [b"job"] * 10)


def assert_all_is_stored_and_only_finished_polls_are_committed(live, topic):
    stored = Counter(value.decode() for _, value in live.records(topic))
    assert stored == Counter(f"{kind} {job}" for kind in KINDS for job in range(JOBS))
    with Admin(live.bootstrap) as admin:
        offsets = {kind: admin.group_offsets(f"{topic}-{kind.replace(' ', '-')}") for kind in KINDS}
    assert offsets == {kind: {(f"{topic}-jobs", 0): 4} for kind in KINDS}


@contextmanager
def serving(command, folder, descriptors=()):
    environment = {
        name: text for name, text in os.environ.items() if not name.startswith(("CELERY", "GUNICORN"))
    }
    environment |= {"HOME": str(folder), "XDG_RUNTIME_DIR": str(folder)}
    words = [sys.executable, "-m", *command.split()]
    with subprocess.Popen(
        words, cwd=folder, env=environment, pass_fds=descriptors, start_new_session=True
    ) as server:
        try:
            yield
            server.terminate()
            server.wait(60)
        except BaseException:
            with suppress(ProcessLookupError):
                os.killpg(server.pid, signal.SIGKILL)
            raise


@pytest.mark.parametrize(
    ("application", "command"),
    [
        pytest.param(WSGI, "gunicorn --preload --bind fd://{}", id="gunicorn-preload"),
        pytest.param(
            WSGI, "gunicorn --threads 2 --bind fd://{}", id="gunicorn-threads", marks=pytest.mark.long
        ),
        pytest.param(
            ASGI, "uvicorn --timeout-worker-healthcheck 60 --fd {}", id="uvicorn", marks=pytest.mark.long
        ),
    ],
)
def test_a_web_server(live, own, write_app, tmp_path, application, command):
    write_app(WORK, application)
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        serving(f"{command.format(listener.fileno())} --workers 2 app:app", tmp_path, [listener.fileno()]),
    ):
        for job in range(JOBS):
            with closing(http.client.HTTPConnection(*listener.getsockname(), timeout=60)) as connection:
                connection.request("GET", f"/{job}")
                assert connection.getresponse().status == 200
    assert_all_is_stored_and_only_finished_polls_are_committed(live, own)


@pytest.mark.long
def test_the_prefork_pool_of_celery(live, own, run_app, tmp_path):
    program = f"""
        from celery import Celery, signals
        signals.worker_process_shutdown.connect(stop_readers)
        app = Celery(broker="filesystem://")
        app.conf.broker_transport_options = dict.fromkeys(["data_folder_in", "data_folder_out"], "queue")

        @app.task(name="task")
        def task(job):
            work(job)
            open(f"done-{{job}}", "w").close()

        if __name__ == "__main__":
            os.mkdir("queue")
            for job in range({JOBS}):
                task.delay(job)
    """
    run_app(WORK, program)
    options = "--pool prefork --concurrency 2 --max-tasks-per-child 3 --without-mingle --without-gossip"
    with serving(f"celery --app app worker {options}", tmp_path):
        until(lambda: len(list(tmp_path.glob("done-*"))) == JOBS)
    assert_all_is_stored_and_only_finished_polls_are_committed(live, own)


@pytest.mark.long_cases("spawn", "forkserver")
@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_multiprocessing(live, own, run_app, method):
    program = f"""
        import multiprocessing, time

        def work_until_sigterm(done):
            signal.signal(signal.SIGTERM, lambda *_: sys.exit())
            work(0)
            try:
                done.release()
                while True:
                    time.sleep(0.05)
            finally:
                stop_readers()

        if __name__ == "__main__":
            context = multiprocessing.get_context({method!r})
            done = context.Semaphore(0)
            process = context.Process(target=work_until_sigterm, args=(done,))
            process.start()
            done.acquire()
            process.terminate()
            process.join()
            with context.Pool(2) as pool:
                pool.map(work, range(1, {JOBS}))
                pool.close()
                pool.join()
    """
    run_app(WORK, program)
    assert_all_is_stored_and_only_finished_polls_are_committed(live, own)
