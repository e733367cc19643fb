// Scans a one-entry index many times, and prints the native memory that the scans left allocated, in bytes per scan.
import { silentLogger } from '@quarry/runtime';
import { native } from '@quarry/runtime/linux';
import { openDatabase } from '../../src/database.ts';

const SCANS = 500;

const { koffi, libc } = native();
// `uordblks` is the number of allocated bytes. See mallinfo(3).
const info = koffi.struct({ before: koffi.array('int', 7), uordblks: 'int', after: koffi.array('int', 2) });
const mallinfo = libc.func('mallinfo', info, []) as () => { readonly uordblks: number };

const key = Uint8Array.of(1);
const options = { cacheBytes: 2 ** 20, writeBufferBytes: 2 ** 20, logger: silentLogger };
const database = await openDatabase(process.argv[2] ?? '', options);
await database.write([{ key, value: key }], { isDurable: false });
const beforeBytes = mallinfo().uordblks;
for (let i = 0; i < SCANS; i += 1) await Array.fromAsync(database.scan(key));
console.log((mallinfo().uordblks - beforeBytes) / SCANS);
await database.close();
