/** Passes file descriptors to another process: see SCM_RIGHTS in unix(7). Struct layouts assume 64-bit Linux. */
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
/** Size of a `struct cmsghdr` with one descriptor as its last word. The kernel closes descriptors that do not fit. */
const CONTROL_BYTES = 20;
const CONTROL_HEAD = [CONTROL_BYTES, 0, SOL_SOCKET, SCM_RIGHTS];

interface Message {
  readonly data: Buffer;
  /** The descriptor to pass to the receiver. */
  readonly fd?: number | undefined;
  /** The destination as a `struct sockaddr_un`, for an unconnected socket. */
  readonly address?: Buffer | undefined;
}

/** The koffi type for `struct msghdr *`. It is defined only once, because koffi never frees types. */
let headerType: TypeObject | undefined;

/** @throws Error with the system error `code`: EAGAIN if a non-blocking socket's buffer is full */
export function sendMessage(socketFd: number, { data, fd, address }: Message): void {
  const control = Int32Array.from(fd === undefined ? [] : [...CONTROL_HEAD, fd]);
  callLibc('long sendmsg(int, void *, int)', socketFd, headerOf(data, control, address), MSG_NOSIGNAL);
}

/**
 * Reads one byte from a socket without blocking, and returns the descriptor sent with it, which the caller must close.
 * Returns undefined if no byte is available or no descriptor was attached.
 * @throws Error with the system error `code`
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
 * Detaches a connection from Node.js, whose reads would discard any descriptors sent over it. Returns a non-blocking
 * descriptor, which the caller must close.
 * @throws Error with the system error `code`: EBADF if the socket is closed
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
