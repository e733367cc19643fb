import { spawn } from 'node:child_process';
import type { ChildProcessByStdio } from 'node:child_process';
import { once } from 'node:events';
import type { Readable } from 'node:stream';
import type { Place } from '../../src/network/test-network.ts';

/** Runs a JavaScript snippet on a machine in the test network. Its arguments start at `process.argv[1]`. */
export function startScript(
  place: Place,
  script: string,
  ...args: readonly string[]
): ChildProcessByStdio<null, Readable, null> {
  const [command = '', ...rest] = place.prefix;
  return spawn(command, [...rest, process.execPath, '-e', script, ...args], { stdio: ['ignore', 'pipe', 'inherit'] });
}

/** Resolves with the child's standard output once it exits. */
export async function outputOf(child: ChildProcessByStdio<null, Readable, null>): Promise<string> {
  let output = '';
  child.stdout.on('data', (data: Buffer) => (output += data.toString()));
  await once(child, 'close');
  return output.trim();
}

/**
 * Tests reachability by connecting to a closed port: a reachable machine refuses the connection, and an unreachable one
 * does not respond.
 */
export async function canReach(from: Place, to: Place): Promise<boolean> {
  const script = `
    const socket = require('node:net').connect(9, process.argv[1]);
    socket.on('error', (error) => { console.log(error.code); process.exit(); });
    // On a busy machine, the timer can fire before Node.js has read the response, so defer with setImmediate.
    setTimeout(() => setImmediate(() => { console.log('silence'); process.exit(); }), 1500);`;
  const output = await outputOf(startScript(from, script, to.address));
  if (output !== 'ECONNREFUSED' && output !== 'silence') throw new Error(`${from.name} → ${to.name}: ${output}`);
  return output === 'ECONNREFUSED';
}

/** Sends `bytes` bytes over one connection and resolves with the number of bytes received. */
export async function transfer(from: Place, to: Place, bytes: number): Promise<number> {
  const receiver = startScript(
    to,
    `let came = 0;
     require('node:net').createServer((socket) => {
       socket.on('data', (data) => (came += data.length));
       socket.on('end', () => { console.log(came); process.exit(); });
     }).listen(4712, () => console.log('ready'));`,
  );
  const output = outputOf(receiver);
  await once(receiver.stdout, 'data');
  const sender = startScript(
    from,
    `require('node:net').connect(4712, process.argv[1]).end(Buffer.alloc(Number(process.argv[2])));`,
    to.address,
    String(bytes),
  );
  const [found] = await Promise.all([output, outputOf(sender)]);
  return Number(found.split('\n').at(-1));
}

/**
 * Sends data continuously over four connections to each machine. Resolves with a stop function once every machine has
 * received data.
 */
export async function sendContinuously(from: Place, to: readonly Place[]): Promise<() => Promise<void>> {
  const receivers = to.map((place) =>
    startScript(
      place,
      `require('node:net').createServer((socket) => {
         socket.on('error', () => {});
         socket.once('data', () => console.log('came'));
         socket.resume();
       }).listen(4713, () => console.log('ready'));`,
    ),
  );
  await Promise.all(receivers.map(({ stdout }) => once(stdout, 'data')));
  const sender = startScript(
    from,
    `const block = Buffer.alloc(65536);
     for (const address of process.argv.slice(1))
       for (let stream = 0; stream < 4; stream += 1) {
         const socket = require('node:net').connect(4713, address);
         const fill = () => { while (socket.write(block)); };
         socket.on('connect', fill).on('drain', fill);
       }`,
    ...to.map(({ address }) => address),
  );
  await Promise.all(receivers.map(({ stdout }) => once(stdout, 'data')));
  return async () => {
    const ends = [sender, ...receivers].map((child) => once(child, 'close'));
    for (const child of [sender, ...receivers]) child.kill('SIGKILL');
    await Promise.all(ends);
  };
}
