import { codesOf } from '@quarry/runtime';

/** The CLI's exit codes. docs/reference/errors.md is generated from this table. */
export const exitCodes = {
  ok: { code: 0, doc: 'success' },
  internal: { code: 1, doc: 'a bug in Quarry; please report it and include the log' },
  usage: { code: 2, doc: 'an invalid argument, option or setting, or a name that matches more than one image' },
  notFound: { code: 3, doc: 'the image, file or directory does not exist, or no host holds it' },
  unavailable: {
    code: 4,
    doc: 'the daemon, the peers or the origin are unavailable; the command may succeed if retried later',
  },
  integrity: {
    code: 5,
    doc: 'data is corrupt, a signature or hash does not match, or the seeder is not trusted',
  },
  conflict: {
    code: 6,
    doc: 'a conflict: Quarry or its cache is in use, the destination already exists, or the port is in use',
  },
  disk: { code: 7, doc: 'the local disk is full, or permission to read or write a file was denied' },
  unfit: { code: 8, doc: 'this host cannot mount lazy files; systemd does not restart the service' },
  interrupted: { code: 130, doc: 'interrupted by Ctrl-C or SIGTERM before completion' },
} as const;

type ExitName = keyof typeof exitCodes;

/** Maps error codes to exit codes. The first matching pattern wins. */
const patterns: readonly (readonly [RegExp, ExitName])[] = [
  [/^MOUNT_UNUSABLE$/, 'unfit'],
  [/^CLI_IN_USE$/, 'conflict'],
  [/^SCAN_BACKING_FILE$/, 'usage'],
  [/^CLI_OUTPUT_LOST$/, 'disk'],
  [/^CLI_(INCOMPLETE|NOT_CONNECTED)$/, 'unavailable'],
  [
    /^(CONFIG_|CLI_|SWARM_BAD_IDENTITY)|BAD_(ADDRESS|NAME|REQUEST|URL|POLICY|CREDENTIALS)$|BAD_RANGE$|AMBIGUOUS$|OPENSTACK_FILE$|^CONTROL_(TOO_LARGE|NO_ROUTE)$/,
    'usage',
  ],
  [/(NOT_FOUND|NO_DATA|_GONE|NO_SOURCE|UNKNOWN_LAYOUT|CHUNKS_ABSENT|ENOENT)$/, 'notFound'],
  [/(LOCKED|EXISTS|BAD_SOCKET|EADDRINUSE|EEXIST)$/, 'conflict'],
  [
    /(DISK_FULL|NO_SPACE|NO_SPOOL|UNUSABLE|VERSION|_IO|ENOSPC|EACCES|EPERM|EROFS|EDQUOT|EISDIR|ENOTDIR|EIO|CONTROL_FORBIDDEN|AUDIT_FAILED)$/,
    'disk',
  ],
  [/MISMATCH|MALFORMED|SIGNATURE|UNTRUSTED|TOO_LARGE|CORRUPT|CHANGED|BAD_MANIFEST|CHUNK_BAD/, 'integrity'],
  [
    /(NO_DAEMON|NO_NODES|NO_PEERS|LOST|UNAVAILABLE|STALLED|TRUNCATED|UNAUTHORIZED|FORBIDDEN|CLOSED|UNREACHABLE|REFUSED|BAD_RESPONSE|NO_RANGE|RETRIES_EXHAUSTED|ECONNRESET|DRAINING|BANNED|OTHER_CLUSTER)$/,
    'unavailable',
  ],
];

/**
 * Picks the exit code from the first recognized error code in the cause chain, because a generic error often wraps a
 * specific one.
 */
export function exitCodeFor(error: unknown): number {
  if (isAbort(error)) return exitCodes.interrupted.code;
  const codes = codesOf(error);
  // An image can be reported as not found because the host that holds it refused or did not respond. Prefer that
  // underlying cause.
  for (const code of codes[0] === 'IMAGE_NOT_FOUND' ? [...codes.slice(1), codes[0]] : codes) {
    const found = patterns.find(([pattern]) => pattern.test(code));
    if (found) return exitCodes[found[1]].code;
  }
  return exitCodes.internal.code;
}

/** The abort reason used by Quarry's own signal handlers. */
export class Interrupted extends Error {
  override readonly name = 'Interrupted';
}

function isAbort(error: unknown): boolean {
  return error instanceof Interrupted || (error instanceof Error && error.cause instanceof Interrupted);
}
