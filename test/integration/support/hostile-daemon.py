"""Does all that the user of a compromised daemon may do to files. Answers each line of JSON with an empty line.

    {"fill": PATH, "hex": BYTES, "keeps": true}   writes the file, and may keep it open
    {"attack": DIRECTORY, "hex": BYTES}           writes to the kept files, and tries to change each name in the tree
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
