"""Emulates systemd for a service with Restart=always and a file descriptor store.

Usage: descriptor-store.py COMMAND...

Prints the PID of each process that reports READY=1. Exits when standard input is closed or the command fails.
"""
import fcntl
import os
import select
import signal
import socket
import sys

address = f'@quarry-test-{os.urandom(8).hex()}'
notifications = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
notifications.bind(address.replace('@', '\0'))
store = {}


def start():
    pid = os.fork()
    if pid != 0:
        return pid
    for index, fd in enumerate(store.values()):
        os.dup2(fd, 3 + index)
    os.dup2(2, 1)
    names = dict(LISTEN_PID=str(os.getpid()), LISTEN_FDS=str(len(store)), LISTEN_FDNAMES=':'.join(store))
    os.execve(sys.argv[1], sys.argv[1:], dict(os.environ, NOTIFY_SOCKET=address, **names))


def receive(pid):
    text, fds, _, _ = socket.recv_fds(notifications, 4096, 1)
    fields = dict(line.split('=', 1) for line in text.decode().split('\n'))
    if 'FDSTORE' in fields:
        store[fields['FDNAME']] = fcntl.fcntl(fds[0], fcntl.F_DUPFD_CLOEXEC, 100)
        os.close(fds[0])
    if 'FDSTOREREMOVE' in fields and fields['FDNAME'] in store:
        os.close(store.pop(fields['FDNAME']))
    if 'READY' in fields:
        print(pid, flush=True)


while True:
    child = start()
    ended = os.pidfd_open(child)
    while notifications in (ready := select.select([notifications, ended, 0], [], [])[0]):
        receive(child)
    if 0 in ready:
        os.kill(child, signal.SIGKILL)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    os.close(ended)
    if 0 in ready or code > 0:
        sys.exit(max(code, 0))
