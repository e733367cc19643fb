/** A listening socket that systemd passed to this process. */
export interface InheritedSocket {
  readonly fd: number;
  /** The socket unit's `FileDescriptorName=`, or `unknown` if no name was passed. */
  readonly name: string;
}

const FIRST_FD = 3;
const MAX_SOCKETS = 64;

/**
 * Returns the sockets passed by systemd, as in sd_listen_fds(3): `LISTEN_FDS` descriptors starting at 3, provided that
 * `LISTEN_PID` matches this process. Otherwise, the variables were meant for another process and the descriptors could
 * refer to anything.
 */
export function parseListenFds(
  environment: Readonly<Record<string, string | undefined>>,
  pid: number,
): readonly InheritedSocket[] {
  const { LISTEN_PID, LISTEN_FDS, LISTEN_FDNAMES } = environment;
  if (LISTEN_PID !== String(pid) || LISTEN_FDS === undefined || !/^\d{1,3}$/.test(LISTEN_FDS)) return [];
  const count = Math.min(Number(LISTEN_FDS), MAX_SOCKETS);
  const names = LISTEN_FDNAMES?.split(':') ?? [];
  return Array.from({ length: count }, (_, i) => ({ fd: FIRST_FD + i, name: names[i] || 'unknown' }));
}

/** Finds a socket by name. If there is only one socket and it is unnamed, it matches any name. */
export function findInheritedSocket(sockets: readonly InheritedSocket[], name: string): InheritedSocket | undefined {
  const named = sockets.find((socket) => socket.name === name);
  if (named) return named;
  const [only] = sockets;
  return sockets.length === 1 && only?.name === 'unknown' ? only : undefined;
}
