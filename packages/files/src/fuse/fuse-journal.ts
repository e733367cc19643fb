/**
 * The journal holds the state that a FUSE server needs to take over from a killed predecessor. It is a shared mapping
 * of an anonymous file, so every change outlives the process without a system call. The layout must not change in later
 * versions, because an upgrade hands the journal to the new server.
 */
import { randomBytes } from 'node:crypto';
import { ftruncateSync, writeSync } from 'node:fs';
import { callLibc, native } from '@quarry/runtime/linux';

const SALT_BYTES = 16;
const INBOX_AT = 16_384;
/** The kernel requires a buffer that is large enough for its largest request. */
const INBOX_BYTES = 16_384;
const MAX_ROWS = 65_536;
/** A row consists of an 8-byte key, up to six numbers, and a user ID. */
const ROW_BYTES = 64;
const USER_WORD = 7;
const TABLE_BYTES = MAX_ROWS * ROW_BYTES;
const JOURNAL_BYTES = INBOX_AT + INBOX_BYTES + 2 * TABLE_BYTES;
const PROT_READ_WRITE = 3;
const MAP_SHARED = 1;

/**
 * A read or open request that has not been replied to. An open has no range. `sinceMs` is the system uptime when the
 * request arrived.
 */
export type RequestRow = readonly [
  opcode: number,
  node: number,
  thread: number,
  sinceMs: number,
  offset: number,
  length: number,
];
type HandleRow = readonly [node: number, process: number];

/** A table of rows with nonzero keys. Each change is atomic, even if the process is killed. */
interface JournalTable<Row> {
  rows(): readonly (readonly [key: bigint, row: Row, uid: number])[];
  /**
   * Adds a row unless the key already exists. Returns false if the user already holds at least as many rows as are
   * still free, so that no single user can fill the table.
   */
  add(key: bigint, row: Row, uid: number): boolean;
  delete(key: bigint): void;
}

export interface FuseJournal {
  /** Random bytes that are constant for the lifetime of the mount. */
  readonly salt: Buffer;
  /** Text that the first server process stored for its successors. */
  readonly note: string;
  /**
   * The buffer into which the kernel writes each request. Its first field, the length, is reset to 0 once the request
   * has been handled.
   */
  readonly inbox: Buffer;
  readonly requests: JournalTable<RequestRow>;
  readonly handles: JournalTable<HandleRow>;
}

/** Creates an empty journal and returns its file descriptor. */
export function createFuseJournal(note: string): number {
  const fd = callLibc('int memfd_create(str, unsigned int)', 'fuse-journal', 0);
  writeSync(fd, Buffer.concat([randomBytes(SALT_BYTES), Buffer.from(note)]).subarray(0, INBOX_AT - 1));
  ftruncateSync(fd, JOURNAL_BYTES);
  return fd;
}

export function openFuseJournal(fd: number): FuseJournal {
  const prototype = 'intptr_t mmap(void *, size_t, int, int, int, long)';
  const address = callLibc(prototype, null, JOURNAL_BYTES, PROT_READ_WRITE, MAP_SHARED, fd, 0);
  const memory = native().koffi.view(BigInt(address), JOURNAL_BYTES);
  const head = Buffer.from(memory, 0, INBOX_AT);
  return {
    salt: head.subarray(0, SALT_BYTES),
    note: head.toString('utf8', SALT_BYTES, head.indexOf(0, SALT_BYTES)),
    inbox: Buffer.from(memory, INBOX_AT, INBOX_BYTES),
    requests: openTable(memory, INBOX_AT + INBOX_BYTES),
    handles: openTable(memory, INBOX_AT + INBOX_BYTES + TABLE_BYTES),
  };
}

/**
 * Opens the table at offset `at`. Its first row stores the high-water mark of used rows, so that the memory of unused
 * rows is never touched.
 */
function openTable<Row extends readonly number[]>(memory: ArrayBuffer, at: number): JournalTable<Row> {
  const WORDS = ROW_BYTES / 8;
  const keys = new BigUint64Array(memory, at, MAX_ROWS * WORDS);
  const numbers = new Float64Array(memory, at, MAX_ROWS * WORDS);
  const places = new Map<bigint, number>();
  const free: number[] = [];
  const rowsOfUser = new Map<number, number>();
  const userAt = (place: number): number => numbers[place + USER_WORD] ?? 0;
  const count = (uid: number, change: number): void => void rowsOfUser.set(uid, (rowsOfUser.get(uid) ?? 0) + change);
  let usedRows = numbers[0] ?? 0;
  for (let place = WORDS; place <= usedRows * WORDS; place += WORDS) {
    const key = keys[place] ?? 0n;
    if (key === 0n) free.push(place);
    else places.set(key, place);
  }
  for (const place of places.values()) count(userAt(place), 1);
  return {
    rows: () =>
      [...places].map(([key, place]) => [
        key,
        [...numbers.subarray(place + 1, place + USER_WORD)] as never,
        userAt(place),
      ]),
    add(key, row, uid) {
      if (places.has(key)) return true;
      if ((rowsOfUser.get(uid) ?? 0) >= MAX_ROWS - places.size) return false;
      if (free.length === 0 && usedRows + 1 < MAX_ROWS) {
        usedRows += 1;
        numbers[0] = usedRows;
        free.push(usedRows * WORDS);
      }
      const place = free.pop();
      if (place === undefined) return false;
      numbers.set(row, place + 1);
      numbers[place + USER_WORD] = uid;
      count(uid, 1);
      Atomics.store(keys, place, key); // write the key last, and atomically
      places.set(key, place);
      return true;
    },
    delete(key) {
      const place = places.get(key);
      if (place === undefined) return;
      Atomics.store(keys, place, 0n);
      places.delete(key);
      count(userAt(place), -1);
      free.push(place);
    },
  };
}
