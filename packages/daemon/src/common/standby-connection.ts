import { connect } from 'node:net';
import { join } from 'node:path';
import process from 'node:process';
import { createInterface } from 'node:readline';
import { unlessAborted, within, type Clock } from '@quarry/runtime';
import { fromJson } from '@quarry/runtime/schema';
import { SILENCE_MS, statusSchema, type Grant, type Heartbeat, type StandbyStatus } from './standby-protocol.ts';

/**
 * Returns the standby's paths. They are not configurable, because the standby needs them even when the configuration is
 * invalid, and they are outside the data directory, whose disk may fail. Tests relocate both files with
 * QUARRY_STANDBY_DIRECTORY.
 */
export function standbyPaths(directory = process.env.QUARRY_STANDBY_DIRECTORY): {
  readonly socket: string;
  readonly saved: string;
} {
  return {
    socket: join(directory ?? '/run/quarry-standby', 'standby.sock'),
    saved: join(directory ?? '/var/lib/quarry-standby', 'last-good.json'),
  };
}

export interface StandbyConnection extends Disposable {
  /**
   * Resolves to undefined if the standby is not running or is frozen, in which case the connection cannot be reused.
   */
  send(message?: Heartbeat | Grant): Promise<StandbyStatus | undefined>;
}

export function connectToStandby(clock: Clock, path = standbyPaths().socket): StandbyConnection {
  const socket = connect(path);
  socket.on('error', () => {}); // `send` reports a closed connection
  const lines = createInterface(socket)[Symbol.asyncIterator]();
  return {
    async send(message) {
      socket.write(`${JSON.stringify(message ?? {})}\n`);
      try {
        const line = await within(clock, SILENCE_MS, undefined, (options) => unlessAborted(lines.next(), options));
        return fromJson(statusSchema)(String(line.value));
      } catch {
        return undefined; // after any failure, the caller must proceed without the standby
      }
    },
    [Symbol.dispose]: () => void socket.destroy(),
  };
}
