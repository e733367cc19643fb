import { closeSync } from 'node:fs';
import { callLibc, native } from '@quarry/runtime/linux';
import type { TypeObject } from '@quarry/runtime/linux';

const AF_UNIX = 1;
const SOCK_DGRAM = 2;
const SOL_SOCKET = 1;
const SCM_RIGHTS = 1;

/** `struct msghdr *`. It is defined once, because koffi never frees a type. */
let headerType: TypeObject | undefined;

/**
 * Sends a message of sd_notify(3) to the socket `address` (NOTIFY_SOCKET), and with it the descriptor `fd`. The program
 * `systemd-notify` can send descriptors only since systemd 254. The layouts are those of 64-bit Linux.
 */
export function notifySystemd(address: string, message: string, fd?: number): void {
  const name = Buffer.from(`\0\0${address.replace(/^@/, '\0')}`);
  name.writeUInt16LE(AF_UNIX);
  const text = Buffer.from(message);
  const control = Buffer.alloc(fd === undefined ? 0 : 24);
  if (fd !== undefined)
    for (const [index, value] of [20, 0, SOL_SOCKET, SCM_RIGHTS, fd].entries()) control.writeInt32LE(value, 4 * index);
  const { koffi } = native();
  headerType ??= koffi.pointer(
    koffi.struct({
      name: 'void *',
      nameLength: 'uint32_t',
      vectors: koffi.pointer(koffi.struct({ base: 'void *', length: 'size_t' })),
      vectorCount: 'size_t',
      control: 'void *',
      controlLength: 'size_t',
      flags: 'int',
    }),
  );
  const fields = {
    name,
    nameLength: name.length,
    vectors: { base: text, length: text.length },
    vectorCount: 1,
    control,
    controlLength: control.length,
    flags: 0,
  };
  const socket = callLibc('int socket(int, int, int)', AF_UNIX, SOCK_DGRAM, 0);
  try {
    callLibc('long sendmsg(int, void *, int)', socket, koffi.as(fields, headerType), 0);
  } finally {
    closeSync(socket);
  }
}
