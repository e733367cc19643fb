"""manage.py SERVICE COMMAND...: runs each command of SERVICE-manage, and stops at the first that fails.

Importing a service takes longer than most commands, so it is done once. Each command still gets its own process,
because oslo.config parses a command line only once.
"""

import importlib
import os
import sys

service, *commands = sys.argv[1:]
main = importlib.import_module(f'{service}.cmd.manage').main

for command in commands:
    if os.fork() == 0:
        sys.argv = [f'{service}-manage', *command.split()]
        sys.exit(main())
    if os.wait()[1] != 0:
        sys.exit(f'{service}-manage {command} failed')
