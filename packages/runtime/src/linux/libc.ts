/** Calls C library functions through the koffi FFI. */
import { createRequire } from 'node:module';
import { getSystemErrorMessage, getSystemErrorName, promisify } from 'node:util';
import type * as Koffi from 'koffi';

let loaded: { readonly koffi: typeof Koffi; readonly libc: Koffi.LibraryHandle } | undefined;
const functions = new Map<string, (...args: readonly unknown[]) => unknown>();

/** Loads the native module on first use. */
export function native(): NonNullable<typeof loaded> {
  if (loaded) return loaded;
  const koffi = createRequire(import.meta.url)('koffi') as typeof Koffi;
  loaded = { koffi, libc: koffi.load('libc.so.6') };
  return loaded;
}

/**
 * Calls a libc function that returns -1 on error. `prototype` is its C declaration.
 * @throws Error with the system error `code`, like Node's own functions
 */
export function callLibc(prototype: string, ...args: readonly unknown[]): number {
  const { koffi, libc } = native();
  const call = functions.get(prototype) ?? libc.func(prototype);
  functions.set(prototype, call);
  const result = Number(call(...args));
  if (result !== -1) return result;
  throw systemError(-koffi.errno(), /(\w+)\(/.exec(prototype)?.[1]);
}

const F_DUPFD_CLOEXEC = 1030;

/** Returns a second descriptor for the same open file, which the caller must close. See fcntl(2). */
export function duplicateDescriptor(fd: number): number {
  return callLibc('int fcntl(int, int, long)', fd, F_DUPFD_CLOEXEC, 0);
}

type Ioctl = (fd: number, request: number, argument: ArrayBufferView | bigint) => Promise<number>;
let ioctl: Ioctl | undefined;

/**
 * Runs an ioctl on the Node.js thread pool, where `errno` is unavailable. Resolves to false on any error, including
 * failure to load libc.
 */
export async function tryIoctl(fd: number, request: number, argument: ArrayBufferView | number): Promise<boolean> {
  try {
    ioctl ??= promisify(native().libc.func('int ioctl(int, unsigned long, void *)').async) as Ioctl;
  } catch {
    return false; // the caller has a fallback
  }
  return (await ioctl(fd, request, typeof argument === 'number' ? BigInt(argument) : argument)) === 0;
}

/** Creates an error in the format of Node's own system errors. `errno` is negative. */
export function systemError(errno: number, syscall: string | undefined): Error {
  const code = getSystemErrorName(errno);
  return Object.assign(new Error(`${code}: ${getSystemErrorMessage(errno)}, ${syscall}`), { code, errno, syscall });
}
