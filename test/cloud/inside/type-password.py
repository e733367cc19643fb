"""Runs a shell script in a terminal, and types "secret" at each password prompt.

Prints only the variable assignments in the script's output. Everything else goes to standard error.
"""
import contextlib
import os
import pty
import re
import sys

pid, terminal = pty.fork()
if pid == 0:
    os.execvp('bash', ['bash', '-ec', sys.argv[1]])

output = b''
with contextlib.suppress(OSError):  # Reading fails with EIO once the script has exited.
    while data := os.read(terminal, 4096):
        output += data
        if re.search(rb'password: ?\Z', output, re.IGNORECASE):
            os.write(terminal, b'secret\n')

for line in output.decode().splitlines():
    print(line, file=sys.stdout if re.match(r'\w+="', line) else sys.stderr)
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
