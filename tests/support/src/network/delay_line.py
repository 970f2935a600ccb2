"""Usage: delay_line.py TUN SECONDS. Returns each packet that leaves through TUN after that time, until its input ends."""

import fcntl
import os
import select
import struct
import sys
import time
from collections import deque

TUNSETIFF = 0x400454CA
IFF_TUN_WITHOUT_HEADER = 0x1001

tun = os.open("/dev/net/tun", os.O_RDWR)
fcntl.ioctl(tun, TUNSETIFF, struct.pack("16sH22x", sys.argv[1].encode(), IFF_TUN_WITHOUT_HEADER))
delay = float(sys.argv[2])
queue = deque()
while True:
    timeout = max(0, queue[0][0] - time.monotonic()) if queue else None
    readable, _, _ = select.select([tun, sys.stdin], [], [], timeout)
    if sys.stdin in readable:
        break
    if readable:
        queue.append((time.monotonic() + delay, os.read(tun, 1 << 16)))
    while queue and queue[0][0] <= time.monotonic():
        os.write(tun, queue.popleft()[1])
