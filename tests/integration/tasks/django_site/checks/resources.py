"""What sites open at import time. Each function opens one thing, and returns a function that uses it."""

import atexit
import os
import socket
import sqlite3
import tempfile
from concurrent.futures import ThreadPoolExecutor

from django.conf import settings
from django.db import connection
from django.tasks import task
from klamm.tasks.connection import close_all

from checks.tasks import note, say

_uses = []


def load(resource):
    print("site loaded")  # it stays in the buffer, which a fork must not repeat
    _uses.append(resource())


@task
def use():
    _uses[0]()
    note(f"used in {os.getpid()}")


def temporary_folder():
    folder = tempfile.TemporaryDirectory()
    return lambda: os.listdir(folder.name)


def file_for_reading():
    descriptor = os.open(__file__, os.O_RDONLY)
    os.read(descriptor, 3)

    def read_on():
        assert os.read(descriptor, 4).decode() == __doc__[:4]

    return read_on


def files_for_writing():
    files = {"inherited": open("audit.log", "a", encoding="utf-8")}  # noqa: SIM115 - it must stay open
    print("loaded", file=files["inherited"])

    def write():
        files["own"] = open("audit.log", "a", encoding="utf-8")  # noqa: SIM115 - it must stay open
        for name, file in files.items():
            print(name, file=file)

    return write


def random_numbers():
    from numpy.random import random

    return lambda: note(f"drew {random()}")


def setting_of_main():
    return lambda: settings.SET_BY_MAIN


def harmless_sockets():
    pair = socket.socketpair()
    statsd = socket.socket(type=socket.SOCK_DGRAM)
    statsd.connect(("127.0.0.1", 8125))
    socket.setdefaulttimeout(0.001)

    def check_modes():
        assert all(os.get_blocking(end.fileno()) for end in (*pair, statsd))

    return check_modes


def open_producer():
    say.get_backend().connection.send("other", b"at import time")
    return lambda: say.get_backend().connection.send("other", b"from a task")


def closed_producer():
    send = open_producer()
    close_all()
    return send


def redis_pool():
    import redis

    # Without a handshake, any listener can stand in for the server.
    pool = redis.ConnectionPool(host="127.0.0.1", port=os.environ["CACHE_PORT"], redis_connect_func=lambda _: None)
    pool.release(pool.get_connection())
    return pool.get_connection


def own_sqlite():
    database = sqlite3.connect("own.sqlite3")
    database.execute("CREATE TABLE IF NOT EXISTS notes (text)")
    return lambda: database.execute("SELECT * FROM notes")


def own_thread():
    pool = ThreadPoolExecutor(1, "mailer")
    pool.submit(int).result()
    return lambda: pool.submit(int).result()


def django_connection():
    _note_session(connection)
    return lambda: _note_session(connection)


def django_pool():
    connection.close()
    connection.settings_dict.update(CONN_MAX_AGE=0, OPTIONS={"pool": True})
    return django_connection()


def own_connection():
    import psycopg

    database = psycopg.connect(**connection.get_connection_params())
    _note_session(database)
    return lambda: _note_session(database)


def own_pool():
    from psycopg_pool import ConnectionPool

    pool = ConnectionPool(kwargs=connection.get_connection_params(), open=True)
    atexit.register(pool.close)

    def query():
        with pool.connection() as database:
            _note_session(database)

    query()
    return query


def grpc_exporter():
    from opentelemetry.exporter.otlp.proto.grpc.trace_exporter import OTLPSpanExporter

    return _trace_to(OTLPSpanExporter())


def http_exporter():
    from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter

    return _trace_to(OTLPSpanExporter())


def _trace_to(exporter):
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import BatchSpanProcessor

    provider = TracerProvider()
    provider.add_span_processor(BatchSpanProcessor(exporter, schedule_delay_millis=600_000))  # only at the exit
    return lambda: provider.get_tracer("checks").start_span("span of a child").end()


def _note_session(database):
    with database.cursor() as cursor:
        cursor.execute("SELECT pg_backend_pid()")
        note(f"session {cursor.fetchone()[0]} in {os.getpid()}")
