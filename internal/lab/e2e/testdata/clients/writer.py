"""Inserts numbered rows through a pool of psycopg until its input ends. startScriptWriter describes the output."""
import itertools, os, sys, threading

import psycopg
from psycopg_pool import ConnectionPool

numbers, stop = itertools.count(), threading.Event()


def sqlstate(error):
    """psycopg 3.1 keeps only the text of an error that ends the session, so that is all an application has."""
    if error.sqlstate is None and "the outcome of the last request is unknown" in str(error):
        return "08007"
    return error.sqlstate or "none"


def write(pool):
    while not stop.wait(0.01):
        n = next(numbers)
        try:
            with pool.connection() as conn:
                conn.execute("insert into written values (%s, %s)", [sys.argv[2], n])
            line = f"{n} ok"
        except psycopg.Error as e:
            line = f"{n} {sqlstate(e)} {e!r}"
        os.write(1, (line + "\n").encode())


# psycopg_pool has the check from 3.2 on, and Debian 12 has 3.1.
check = {"check": ConnectionPool.check_connection} if hasattr(ConnectionPool, "check_connection") else {}
with ConnectionPool(sys.argv[1], min_size=2, **check) as pool:
    threads = [threading.Thread(target=write, args=[pool]) for _ in range(2)]
    for thread in threads:
        thread.start()
    sys.stdin.read()
    stop.set()
    for thread in threads:
        thread.join()
