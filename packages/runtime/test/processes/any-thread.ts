// The worker script for the thread pool tests.
import { parentPort } from 'node:worker_threads';

parentPort?.on('message', ({ id, task }: { readonly id: number; readonly task: { readonly say: unknown } }) => {
  const { say } = task;
  if (say === 'exit') process.exit(3);
  if (say === 'throw') throw new Error('thrown in the thread');
  if (say instanceof SharedArrayBuffer) parentPort?.postMessage({ id, reply: waitIn(new Int32Array(say)) });
  else if (say === 'fail') parentPort?.postMessage({ id, error: new Error('this task only') });
  else parentPort?.postMessage({ id, reply: say });
});
parentPort?.postMessage('ready');

/**
 * Blocks until the test releases it. Returns how many tasks were waiting on this counter, and the result of the wait.
 */
function waitIn(counter: Int32Array): readonly [inside: number, end: string] {
  const inside = Atomics.add(counter, 0, 1) + 1;
  const end = Atomics.wait(counter, 1, 0, 100_000);
  Atomics.sub(counter, 0, 1);
  return [inside, end];
}
