/** A harness for a test to kill. It creates a network, starts processes in it, prints their PIDs and waits. */
import { spawn } from 'node:child_process';
import { createLifecycle, systemClock } from '@quarry/runtime';
import { createTestNetwork } from '../../src/network/test-network.ts';
import { stormOf } from '../../src/network/small-network.ts';

const lifecycle = createLifecycle();
const storm = stormOf({ zones: [2], mbit: 20, originMbit: 20 });
const network = await createTestNetwork({ clock: systemClock, lifecycle }, { storm, signal: lifecycle.signal });
const [command = '', ...prefix] = network.hosts[0]?.prefix ?? [];
const own = spawn(command, [...prefix, 'sleep', '1000'], { stdio: 'ignore' });
// The grandchild receives no signal when the harness dies.
const shell = spawn(command, [...prefix, 'sh', '-c', 'sleep 1001 & echo $!; wait'], {
  stdio: ['ignore', 'pipe', 'ignore'],
});
shell.stdout.once('data', (data: Buffer) => {
  console.log(JSON.stringify({ own: own.pid, shell: shell.pid, grandchild: Number(data.toString()) }));
});
