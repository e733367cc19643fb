"""Blocks Nova by holding one of its lock files for ten minutes, or until systemd stops this process."""
import fcntl
import os
import socket
import sys
import time

os.makedirs(os.path.dirname(sys.argv[1]), exist_ok=True)
with open(sys.argv[1], 'a') as lock:
    fcntl.lockf(lock, fcntl.LOCK_EX)
    socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b'READY=1', os.environ['NOTIFY_SOCKET'])
    time.sleep(600)
