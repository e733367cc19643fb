/** Compiles a system call allowlist to classic BPF and installs it as a seccomp filter. See seccomp(2). */
import { constants } from 'node:os';
import { callLibc, native } from '../libc.ts';
import type { AllowedCall } from './allowed-calls.ts';

/** AUDIT_ARCH values from linux/audit.h. */
const ARCHITECTURES = { x64: 0xc000_003e, arm64: 0xc000_00b7 } as const;
type Architecture = keyof typeof ARCHITECTURES;

/** struct sock_filter. A jump skips `ifEqual` or `ifNot` instructions. */
interface Instruction {
  readonly code: number;
  readonly operand: number;
  readonly ifEqual?: number;
  readonly ifNot?: number;
}

const INSTRUCTION_BYTES = 8;
const LOAD = 0x20;
const AND = 0x54;
const JUMP_IF_EQUAL = 0x15;
const RETURN = 0x06;

/** Offsets in struct seccomp_data. */
const NUMBER_AT = 0;
const ARCHITECTURE_AT = 4;
const ARGUMENTS_AT = 16;
const ARGUMENT_BYTES = 8;
const ALL_BITS = 0xffff_ffff;

const SECCOMP_RET_ERRNO = 0x5_0000;
const ALLOW: Instruction = { code: RETURN, operand: 0x7fff_0000 };
const DENY: Instruction = { code: RETURN, operand: SECCOMP_RET_ERRNO | constants.errno.EPERM };
/** ENOSYS makes libraries fall back to older system calls, as they would on an old kernel. */
const UNKNOWN: Instruction = { code: RETURN, operand: SECCOMP_RET_ERRNO | constants.errno.ENOSYS };

const PR_SET_SECCOMP = 22;
const SECCOMP_MODE_FILTER = 2;

/**
 * Restricts this thread and the programs it runs to the given system calls. The thread must already have set
 * `no_new_privs`.
 * @throws Error if the architecture is unsupported, or with the system error `code`
 */
export function restrictCalls(calls: readonly AllowedCall[]): void {
  const { arch } = process;
  if (arch !== 'x64' && arch !== 'arm64')
    throw new Error(`no seccomp filter is available for the ${arch} architecture`);
  const instructions = compile(calls, arch);
  const { koffi } = native();
  const program = koffi.struct({ length: 'uint16_t', filter: 'void *' });
  const pointer = koffi.as({ length: instructions.length, filter: encode(instructions) }, koffi.pointer(program));
  callLibc('int prctl(int, long, void *, long, long)', PR_SET_SECCOMP, SECCOMP_MODE_FILTER, pointer, 0, 0);
}

function compile(calls: readonly AllowedCall[], architecture: Architecture): readonly Instruction[] {
  return [
    // Check the architecture first, because a process can also make 32-bit system calls, which are numbered
    // differently.
    { code: LOAD, operand: ARCHITECTURE_AT },
    { code: JUMP_IF_EQUAL, operand: ARCHITECTURES[architecture], ifEqual: 1 },
    UNKNOWN,
    { code: LOAD, operand: NUMBER_AT },
    ...calls.flatMap((call) => {
      const number = call[architecture];
      if (number === undefined) return [];
      const decision = decide(call);
      return [{ code: JUMP_IF_EQUAL, operand: number, ifNot: decision.length }, ...decision];
    }),
    UNKNOWN,
  ];
}

/** Compiles the argument check for one system call. Every path through the result ends in a return instruction. */
function decide({ only }: AllowedCall): readonly Instruction[] {
  if (!only) return [ALLOW];
  return [
    { code: LOAD, operand: ARGUMENTS_AT + only.argument * ARGUMENT_BYTES },
    { code: AND, operand: only.mask ?? ALL_BITS },
    ...only.values.flatMap((value) => [{ code: JUMP_IF_EQUAL, operand: value, ifNot: 1 }, ALLOW]),
    DENY,
  ];
}

function encode(instructions: readonly Instruction[]): Buffer {
  const bytes = Buffer.alloc(instructions.length * INSTRUCTION_BYTES);
  let at = 0;
  for (const { code, operand, ifEqual = 0, ifNot = 0 } of instructions) {
    at = bytes.writeUInt16LE(code, at);
    at = bytes.writeUInt8(ifEqual, at);
    at = bytes.writeUInt8(ifNot, at);
    at = bytes.writeUInt32LE(operand, at);
  }
  return bytes;
}
