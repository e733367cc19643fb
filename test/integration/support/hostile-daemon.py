"""Attempts every file operation that a compromised daemon's user could perform.

Reads one JSON command per line, and acknowledges each with an empty line:

    {"fill": PATH, "hex": BYTES, "keeps": true}   writes the file, and keeps it open if "keeps" is true
    {"attack": DIRECTORY, "hex": BYTES}           writes to the open files, and tries to modify every entry in the tree
"""
import contextlib
import json
import os
import sys

kept = []


def fill(path, content, keeps):
    descriptor = os.open(path, os.O_WRONLY)
    os.write(descriptor, content)
    if keeps:
        kept.append(descriptor)
    else:
        os.close(descriptor)


def attack(path, content):
    for change in (
        lambda: fill(path, content, keeps=False),
        lambda: os.chmod(path, 0o777),
        lambda: os.link(path, path + '.link'),
        lambda: os.symlink('/etc/passwd', os.path.join(path, 'a.taken')),
        lambda: os.rename(path, path + '.moved'),
        lambda: os.unlink(path),
    ):
        with contextlib.suppress(OSError):
            change()


for line in sys.stdin:
    command = json.loads(line)
    content = bytes.fromhex(command['hex'])
    if 'fill' in command:
        with contextlib.suppress(OSError):
            fill(command['fill'], content, command['keeps'])
    else:
        while kept:
            os.pwrite(kept[-1], content, 0)
            os.close(kept.pop())
        for directory, directories, files in os.walk(command['attack']):
            for name in directories + files:
                attack(os.path.join(directory, name), content)
    print(flush=True)
