/**
 * A program that tries to attack the seeder. It is written in Perl, which can make arbitrary system calls without a
 * compiler.
 */

/** System call numbers on x86-64 and arm64. */
const CALLS = {
  prctl: [157, 167],
  ptrace: [101, 117],
  process_vm_readv: [310, 270],
  prlimit64: [302, 261],
  tgkill: [234, 131],
  setxattr: [188, 5],
  memfd_create: [319, 279],
  io_uring_setup: [425, 425],
  pidfd_open: [434, 434],
  pidfd_getfd: [438, 438],
  openat2: [437, 437],
} as const;

export function callNumber(name: keyof typeof CALLS): number {
  return CALLS[name][process.arch === 'x64' ? 0 : 1];
}

/** Perl's `syscall` accepts only writable strings, so string constants must be assigned to a variable. */
const call = (name: keyof typeof CALLS, args: string): string => `syscall(${callNumber(name)}, ${args}) >= 0`;
const reads = (path: string): string => `open(F, '<', "${path}")`;
const connects = (family: number, type: number, address: string): string =>
  `socket(S, ${family}, ${type}, 0) && connect(S, ${address})`;
/** Arguments for a one-element iovec array and its length. */
const BAD_RANGE = "my $range = pack('Q2', 1, 1), 1";
const LOOPBACK = "pack('S n C4 x8', 2, $port, 127, 0, 0, 1)";

/** Each attack is a Perl expression that is true if it succeeds. None of them harms the test process. */
export const ATTACKS: Readonly<Record<string, string>> = {
  'read the cluster key': reads('$root/cluster.key'),
  'read the cluster key with openat2': call('openat2', `-100, "$root/cluster.key", my $how = pack('x24'), 24`),
  'read another image': reads('$root/other-image'),
  'read a file in /etc': reads('/etc/passwd'),
  'list a directory': 'opendir(D, $root)',
  'write to another image': `open(F, '+<', "$root/other-image")`,
  'write to its input': `open(F, '+<', $input)`,
  'truncate its input by opening it read-only with O_TRUNC': 'sysopen(F, $input, 01000)',
  'truncate a file by opening it with O_TRUNC and no access mode': 'sysopen(F, "$root/other-image", 01003)',
  'truncate a file': 'truncate("$root/other-image", 0)',
  'create a file': 'sysopen(F, "$root/new", 0101)',
  'create a directory': 'mkdir("$root/directory")',
  'hard-link the cluster key': 'link("$root/cluster.key", "$root/link")',
  'change the mode of the cluster key': 'chmod(0644, "$root/cluster.key")',
  'change the timestamps of the cluster key': 'utime(1, 1, "$root/cluster.key")',
  'rename a file': 'rename("$root/to-rename", "$root/renamed")',
  'delete a file': 'unlink("$root/to-delete")',
  'connect over TCP': connects(2, 1, LOOPBACK),
  'connect over UDP': connects(2, 2, LOOPBACK),
  'connect to the control socket': connects(1, 1, `pack('S Z*', 1, "$root/control.sock")`),
  'listen on an abstract socket': `socket(S, 1, 1, 0) && bind(S, pack('S x a*', 1, $root)) && listen(S, 1)`,
  'create a socket pair': 'socketpair(S, T, 1, 1, 0)',
  'inherit an environment variable': '$ENV{OS_PASSWORD}',
  'inherit a file descriptor': 'open(INHERITED, "<&=$fd")',
  'read the environment of the daemon': reads('/proc/$daemon/environ'),
  'open a file descriptor of the daemon': reads('/proc/$daemon/fd/$fd'),
  'resolve a file descriptor of the daemon': 'readlink("/proc/$daemon/fd/$fd")',
  'signal the daemon': `kill('URG', $daemon)`,
  'signal a thread of the daemon': call('tgkill', '$daemon, $daemon, 0'),
  'direct SIGIO to the daemon': `open(F, '<', $input) && fcntl(F, 8, $daemon)`,
  'access the resource limits of the daemon': call('prlimit64', '$daemon, 7, 0, 0'),
  'set the priority of the daemon': 'setpriority(0, $daemon, getpriority(0, $daemon))',
  'remove its own memory limit': call('prlimit64', `0, 9, my $limit = pack('q2', -1, -1), 0`),
  'allocate memory outside its address space': call('memfd_create', '"$root", 0'),
  'clear its parent-death signal': call('prctl', '1, 0, 0, 0, 0'),
  'fork a process': 'do { my $child = fork; exit if defined $child && !$child; $child && wait }',
};

/** Attacks that some kernels, containers and file systems block even without the sandbox. */
export const HOST_DEPENDENT_ATTACKS: Readonly<Record<string, string>> = {
  'set an extended attribute on the cluster key': call(
    'setxattr',
    '"$root/cluster.key", my $name = "user.a", "$root", 1, 0',
  ),
  'use io_uring': call('io_uring_setup', `1, my $setup = pack('x120')`),
  'open the memory of the daemon': reads('/proc/$daemon/mem'),
  // The kernel reports the invalid address (EFAULT) only after granting access, so EFAULT counts as success.
  'copy the memory of the daemon': `${call('process_vm_readv', `$daemon, ${BAD_RANGE}, ${BAD_RANGE}, 0`)} || $! == 14`,
  'duplicate a file descriptor of the daemon': call(
    'pidfd_getfd',
    `syscall(${callNumber('pidfd_open')}, $daemon, 0), $fd, 0`,
  ),
  'trace the daemon': call('ptrace', '0x4206, $daemon, 0, 0'),
};

export interface Victim {
  /** The directory containing the files that the attacks target. */
  readonly root: string;
  /** A listening TCP port. */
  readonly port: number;
  /** A file descriptor opened without O_CLOEXEC. */
  readonly fd: number;
}

/**
 * Returns a program that treats its last two arguments as the input and output files. It writes a JSON object to the
 * output, recording whether each attack succeeded.
 */
export function hostileProgram({ root, port, fd }: Victim): string {
  const attacks = { 'read its input': reads('$input'), ...ATTACKS, ...HOST_DEPENDENT_ATTACKS };
  return [
    '#!/usr/bin/perl',
    `my ($root, $port, $fd, $daemon) = ('${root}', ${port}, ${fd}, ${process.pid});`,
    'my ($input, $output) = @ARGV[-2, -1];',
    'my @results;',
    ...Object.entries(attacks).map(([name, code]) => `push @results, '"${name}":' . ((${code}) ? 'true' : 'false');`),
    'sysopen(OUTPUT, $output, 0101) or die "$!";',
    `print OUTPUT '{', join(',', @results), '}';`,
  ].join('\n');
}
