// Loaded into each thread of a daemon with `--import`. Fills LevelDB's write buffer with every write, so that the next
// one creates a log file while it holds the database's mutex. In production, that happens once per 8 MiB.
import { Level } from 'level';

const BUFFER_BYTES = 2 ** 16;
const UNUSED_KEY = Uint8Array.of(254);

interface Internals {
  _open: (options: object) => Promise<void>;
  batch: () => { put(key: Uint8Array, value: Uint8Array): unknown };
}

const level = Level.prototype as unknown as Internals;
const { _open: open, batch } = level;
level._open = function (options) {
  return open.call(this, { ...options, writeBufferSize: BUFFER_BYTES });
};
level.batch = function () {
  const padded = batch.call(this);
  padded.put(UNUSED_KEY, new Uint8Array(2 * BUFFER_BYTES));
  return padded;
};
