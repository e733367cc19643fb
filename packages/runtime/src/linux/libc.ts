/** Calls functions of the C library. */
import { createRequire } from 'node:module';
import { getSystemErrorMessage, getSystemErrorName, promisify } from 'node:util';
import type * as Koffi from 'koffi';

let loaded: { readonly koffi: typeof Koffi; readonly libc: Koffi.LibraryHandle } | undefined;
const functions = new Map<string, (...args: readonly unknown[]) => unknown>();

/** Loads the native module with the first call. */
export function native(): NonNullable<typeof loaded> {
  if (loaded) return loaded;
  const koffi = createRequire(import.meta.url)('koffi') as typeof Koffi;
  loaded = { koffi, libc: koffi.load('libc.so.6') };
  return loaded;
}

/**
 * Calls a function that returns -1 after an error. `prototype` is its declaration in C.
 * @throws Error with the `code` of the system, as Node's own functions do
 */
export function callLibc(prototype: string, ...args: readonly unknown[]): number {
  const { koffi, libc } = native();
  const call = functions.get(prototype) ?? libc.func(prototype);
  functions.set(prototype, call);
  const result = Number(call(...args));
  if (result !== -1) return result;
  throw systemError(-koffi.errno(), /(\w+)\(/.exec(prototype)?.[1]);
}

type Ioctl = (fd: number, request: number, argument: ArrayBufferView | bigint) => Promise<number>;
let ioctl: Ioctl | undefined;

/** Runs on Node's pool, where `errno` is lost. Resolves to false after any error, also if libc cannot be loaded. */
export async function tryIoctl(fd: number, request: number, argument: ArrayBufferView | number): Promise<boolean> {
  try {
    ioctl ??= promisify(native().libc.func('int ioctl(int, unsigned long, void *)').async) as Ioctl;
  } catch {
    return false; // the caller has another way
  }
  return (await ioctl(fd, request, typeof argument === 'number' ? BigInt(argument) : argument)) === 0;
}

/** An error like those of Node's own functions. `errno` is negative. */
export function systemError(errno: number, syscall: string | undefined): Error {
  const code = getSystemErrorName(errno);
  return Object.assign(new Error(`${code}: ${getSystemErrorMessage(errno)}, ${syscall}`), { code, errno, syscall });
}
