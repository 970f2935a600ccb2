"""A Flask site for `gunicorn --preload`. The client and its map exist before the fork."""

import logging
import os
import threading
import time

from flask import Flask
from ringmaster_client import Client, RingError

app = Flask(__name__)
ring = Client()
config = ring.live_map("site.")
leadership = None


def lead():
    global leadership
    while True:
        try:
            with ring.lock("leader", ttl=4) as leadership:
                leadership.wait_lost()
        except RingError as error:
            logging.warning("%s", error)
            time.sleep(1)


@app.get("/")
def page():
    fence = leadership.fence if leadership and leadership.held() else None
    return {"pid": os.getpid(), "config": dict(config), "read": ring.get("site.colour").value, "fence": fence}


def start_candidate():
    threading.Thread(target=lead, daemon=True).start()
