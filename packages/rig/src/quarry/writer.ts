import { once } from 'node:events';
import { connect } from 'node:net';
import { pollUntilSolved } from '../system/timeouts.ts';
import { spawnWriter, type RunningWriter, type WriterOptions } from './spawn-writer.ts';
import { messageOf, systemClock } from '@quarry/runtime';
import { daemonScript } from './run-quarry.ts';

/**
 * Starts a disk writer, and resolves once it is listening. `command` is the Node.js arguments that run Quarry. The
 * caller must stop it.
 */
export async function startWriter(
  options: WriterOptions,
  command: readonly string[] = [daemonScript],
): Promise<RunningWriter> {
  const writer = spawnWriter('the disk writer', [process.execPath, ...command], options);
  // A killed disk writer leaves its socket file behind, so only a connection shows that the new one is listening.
  const findProblem = async (): Promise<string | undefined> => {
    const socket = connect(options.socket);
    return await once(socket, 'connect').then(() => void socket.destroy(), messageOf);
  };
  const failed = new AbortController();
  const polling = { everyMs: 50, limitMs: 120_000 };
  const listening = pollUntilSolved({ clock: systemClock, signal: failed.signal }, polling, findProblem);
  await Promise.race([listening, writer.fails]).catch(async (error: unknown) => {
    failed.abort();
    await writer.kill();
    throw error;
  });
  return writer;
}
