"""Imports Glance or Keystone once under uWSGI, and forks a fresh server for each request.

uWSGI loads this file as its application. The original process never finishes loading it: it reads JSON lines from
descriptor 3 instead. Each fork does finish, and so becomes a uWSGI server with its own configuration, port and log.

    {"id": 1, "do": "start", "port": 9292, "dir": "...", "logFile": "...", "environment": {...}}
    {"id": 1, "result": PID}
    {"id": 2, "do": "stop", "pid": PID}
    {"id": 2}
"""
import contextlib
import ctypes
import gc
import importlib
import json
import mmap
import os
import signal
import socket

import shortcuts  # noqa: F401
import uwsgi

CHANNEL = 3
PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36
MAP_FIXED = 0x10
libc = ctypes.CDLL(None)
service = importlib.import_module(os.environ['SERVICE_MODULE'])


def die_with_parent() -> None:
    libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


def unshare_memory() -> None:
    """Replaces uWSGI's shared memory with a copy. It holds the locks and current requests of one server's workers."""
    with open('/proc/self/maps') as maps:
        ranges = [line.split()[0] for line in maps if ' rw-s ' in line and '/dev/zero' in line]
    for text in ranges:
        start, end = (int(address, 16) for address in text.split('-'))
        content = ctypes.string_at(start, end - start)
        libc.mmap(ctypes.c_void_p(start), ctypes.c_size_t(end - start), mmap.PROT_READ | mmap.PROT_WRITE,
                  mmap.MAP_SHARED | mmap.MAP_ANONYMOUS | MAP_FIXED, -1, ctypes.c_long(0))
        ctypes.memmove(start, content, end - start)


def become_server(request: dict) -> object:
    os.setsid()  # puts the server and its workers in their own process group
    die_with_parent()
    uwsgi.post_fork_hook = die_with_parent
    unshare_memory()
    os.close(CHANNEL)
    with open(request['logFile'], 'a') as log:
        os.dup2(log.fileno(), 1)
        os.dup2(log.fileno(), 2)
    os.chdir(request['dir'])
    os.environ.update(request['environment'], HOME=request['dir'])
    with socket.create_server(('127.0.0.1', request['port']), backlog=100) as listener:
        listener.setblocking(False)
        os.dup2(listener.fileno(), uwsgi.sockets[0])
    loaded = service.load()
    gc.freeze()
    return loaded


def stop(pid: int) -> None:
    with contextlib.suppress(ProcessLookupError, ChildProcessError):  # raised once no process of the group is left
        os.killpg(pid, signal.SIGKILL)
        while True:
            os.waitpid(-pid, 0)


def reply(request: dict, **fields: object) -> None:
    os.write(CHANNEL, json.dumps({'id': request['id'], **fields}).encode() + b'\n')


def serve() -> object:
    """Returns the WSGI application in each fork, and never returns in the original process."""
    libc.prctl(PR_SET_CHILD_SUBREAPER, 1)  # so that `stop` can wait for the workers too
    gc.freeze()  # garbage collection in a fork would copy all shared memory pages
    for request in map(json.loads, open(CHANNEL, closefd=False)):
        if request['do'] == 'stop':
            stop(request['pid'])
            reply(request)
            continue
        readable, writable = os.pipe()
        pid = os.fork()
        if pid == 0:
            os.close(readable)
            loaded = become_server(request)
            os.write(writable, b'.')
            os.close(writable)
            return loaded
        os.close(writable)
        is_ready = os.read(readable, 1)
        os.close(readable)
        if is_ready:
            reply(request, result=pid)
            continue
        stop(pid)
        with open(request['logFile'], errors='replace') as log:
            reply(request, error={'class': 'StartFailed', 'message': log.read()[-4000:]})
    os._exit(0)


application = serve()
