/** Passes open files to another process: see SCM_RIGHTS in unix(7). The layouts are those of 64-bit Linux. */
import type { Socket } from 'node:net';
import type { TypeObject } from 'koffi';
import { errorCode } from '../coded-error.ts';
import { duplicateSocket } from './duplicate-socket.ts';
import { callLibc, native } from './libc.ts';

const SOL_SOCKET = 1;
const SCM_RIGHTS = 1;
const MSG_DONTWAIT = 0x40;
const MSG_NOSIGNAL = 0x4000;
const MSG_CMSG_CLOEXEC = 0x40000000;
/** `struct cmsghdr` with one descriptor, which is the last word. The kernel closes those that do not fit. */
const CONTROL_BYTES = 20;
const CONTROL_HEAD = [CONTROL_BYTES, 0, SOL_SOCKET, SCM_RIGHTS];

interface Message {
  readonly data: Buffer;
  /** The open file that the receiver gets. */
  readonly fd?: number | undefined;
  /** `struct sockaddr_un`, for a socket that is not connected. */
  readonly address?: Buffer | undefined;
}

/** `struct msghdr *`. It is defined once, because koffi never frees a type. */
let headerType: TypeObject | undefined;

/** @throws Error with the `code` of the system: EAGAIN if a non-blocking socket is full */
export function sendMessage(socketFd: number, { data, fd, address }: Message): void {
  const control = Int32Array.from(fd === undefined ? [] : [...CONTROL_HEAD, fd]);
  callLibc('long sendmsg(int, void *, int)', socketFd, headerOf(data, control, address), MSG_NOSIGNAL);
}

/**
 * Takes one byte from a socket, and returns the descriptor that came with it. The caller closes that. Never waits.
 * Undefined if there is no byte, or no descriptor.
 * @throws Error with the `code` of the system
 */
export function receiveDescriptor(socketFd: number): number | undefined {
  const control = new Int32Array(new ArrayBuffer(CONTROL_BYTES));
  const header = headerOf(Buffer.alloc(1), control);
  try {
    callLibc('long recvmsg(int, void *, int)', socketFd, header, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);
  } catch (error) {
    if (errorCode(error) !== 'EAGAIN') throw error;
  }
  return CONTROL_HEAD.every((word, i) => control[i] === word) ? control.at(-1) : undefined;
}

/**
 * Takes a connection away from Node, whose reads would drop the descriptors in it. Returns a non-blocking descriptor,
 * which the caller closes.
 * @throws Error with the `code` of the system: EBADF if the socket is closed
 */
export function detachSocket(socket: Socket): number {
  try {
    return duplicateSocket(socket);
  } finally {
    socket.destroy();
  }
}

function headerOf(data: Buffer, control: Int32Array, address?: Buffer): unknown {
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
    name: address ?? null,
    nameLength: address?.length ?? 0,
    vectors: { base: data, length: data.length },
    vectorCount: 1,
    control,
    controlLength: control.byteLength,
    flags: 0,
  };
  return koffi.as(fields, headerType);
}
