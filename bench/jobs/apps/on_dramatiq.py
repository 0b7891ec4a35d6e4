import time

import dramatiq
import work
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend

broker = RedisBroker(url=work.ADDRESS)
broker.add_middleware(Results(backend=RedisBackend(url=work.ADDRESS)))
dramatiq.set_broker(broker)
empty = dramatiq.actor(work.empty)
double = dramatiq.actor(work.double, store_results=True)
delayed = dramatiq.actor(work.delayed)
enqueue = empty.send


def prepare():
    pass


def ask(number):
    return double.send(number).get_result(block=True, timeout=60_000)


def schedule(due_s):
    delayed.send_with_options(args=(due_s,), delay=round((due_s - time.time()) * 1000))
