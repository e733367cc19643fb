import { once } from 'node:events';
import { connect } from 'node:net';
import { spawnWriter, type RunningWriter, type WriterOptions } from '@quarry/storm';
import { daemonScript } from './cluster.ts';
import { until } from './until.ts';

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
  const isListening = async (): Promise<boolean> => {
    const socket = connect(options.socket);
    await once(socket, 'connect'); // `until` retries after an error
    socket.destroy();
    return true;
  };
  await Promise.race([until(isListening), writer.fails]).catch(async (error: unknown) => {
    await writer.kill();
    throw error;
  });
  return writer;
}
