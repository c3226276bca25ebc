"""A worker that needs only HTTP and the standard library. Start several for concurrency."""

import json
import os
import random
import signal
import sys
import time
from http.client import HTTPException
from urllib.error import HTTPError
from urllib.request import Request, urlopen

URL = os.environ.get("CARILLON_URL", "http://localhost:4100").rstrip("/")
TOKEN = os.environ.get("CARILLON_TOKEN")
LOG, CONSUMER = "orders", "billing"
QUEUE = f"logs/{LOG.replace('/', '%2F')}/consumers/{CONSUMER}"
MAX_TRIES = 3
stopping = False


def handle(order: dict, key: str) -> list:
    """Returns the job's writes. It may run more than once, but they are applied once.

    Pass `key` to other systems as an idempotency key: it is the same at every attempt.
    """
    return [{"sum": "revenue", "by": order["cents"]}]


class Refused(Exception):
    """The request would fail again."""


def post(path: str, body: object = None, more_headers: tuple = ()) -> dict:
    """Retries through outages, which is safe for every request of this program."""
    headers = {"Content-Type": "application/json", **dict(more_headers)}
    if TOKEN:
        headers["Authorization"] = f"Bearer {TOKEN}"
    data = b"" if body is None else json.dumps(body).encode()
    while True:
        try:
            with urlopen(Request(f"{URL}/v1/{path}", data, headers), timeout=30) as response:
                return json.load(response)
        except HTTPError as error:
            if error.code == 412:
                print("The job is already finished, or its lease has ended", file=sys.stderr)
                return {}
            if error.code < 500 and error.code not in (408, 429):
                raise Refused(error.read().decode()) from None
            print(error, file=sys.stderr)
        except (OSError, HTTPException) as error:
            print(error, file=sys.stderr)
        if stopping:
            sys.exit("Stopped during an outage. An unfinished job returns when its lease ends.")
        time.sleep(random.uniform(0.5, 1.5))


def run(job: dict) -> None:
    try:
        writes = handle(job["json"] if "json" in job else json.loads(job["text"]), job["key"])
        post("txn", {"checks": [{"done": job["id"], "log": LOG, "consumer": CONSUMER}], "ops": writes})
    except Exception as error:
        reason = repr(error)[:200]
        if job["tries"] >= MAX_TRIES:
            post(f"{QUEUE}/settle", {"fail": [job["id"]], "reason": reason})
        else:
            delay_ms = random.randint(250, 500) * 2 ** job["tries"]
            post(f"{QUEUE}/settle?delay={delay_ms}ms", {"retry": [job["id"]], "reason": reason})


def stop(*_: object) -> None:
    global stopping
    stopping = True


signal.signal(signal.SIGTERM, stop)
signal.signal(signal.SIGINT, stop)
# Only the first take may create the consumer. If it is deleted later, a new one would repeat all finished jobs.
query, must_exist = f"lease=60s&max-tries={MAX_TRIES}", ()
while not stopping:
    for taken in post(f"{QUEUE}/take?{query}{'&wait=5s' if must_exist else ''}", None, must_exist)["jobs"]:
        run(taken)
    must_exist = (("Carillon-Must-Exist", "1"),)
