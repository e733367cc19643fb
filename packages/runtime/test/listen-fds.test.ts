import { describe, expect, test } from 'vitest';
import { findInheritedSocket, parseListenFds } from '../src/index.ts';

const environment = { LISTEN_PID: '77', LISTEN_FDS: '2', LISTEN_FDNAMES: 'gateway:metrics' };

describe('systemd socket activation', () => {
  test('numbers inherited sockets from descriptor 3 and names them from LISTEN_FDNAMES', () => {
    expect(parseListenFds(environment, 77)).toEqual([
      { fd: 3, name: 'gateway' },
      { fd: 4, name: 'metrics' },
    ]);
  });

  test('returns no sockets if the LISTEN_* variables are missing, malformed or meant for another process', () => {
    expect(parseListenFds(environment, 78)).toEqual([]);
    expect(parseListenFds({}, 77)).toEqual([]);
    for (const LISTEN_FDS of ['-1', '1x', '', '99999', ' 1'])
      expect(parseListenFds({ ...environment, LISTEN_FDS }, 77)).toEqual([]);
    expect(parseListenFds({ ...environment, LISTEN_PID: '077' }, 77)).toEqual([]);
  });

  test('names an unnamed socket "unknown", and matches it to any name if it is the only socket', () => {
    const [first, ...rest] = parseListenFds({ LISTEN_PID: '77', LISTEN_FDS: '1' }, 77);
    expect(first).toEqual({ fd: 3, name: 'unknown' });
    expect(rest).toEqual([]);
    expect(findInheritedSocket([{ fd: 3, name: 'unknown' }], 'gateway')?.fd).toBe(3);
  });

  test('does not substitute a differently named socket, or one of several unnamed ones, for a missing socket', () => {
    expect(findInheritedSocket(parseListenFds(environment, 77), 'metrics')?.fd).toBe(4);
    expect(findInheritedSocket(parseListenFds(environment, 77), 'other')).toBeUndefined();
    expect(findInheritedSocket([{ fd: 3, name: 'other' }], 'gateway')).toBeUndefined();
    const nameless = [3, 4].map((fd) => ({ fd, name: 'unknown' }));
    expect(findInheritedSocket(nameless, 'gateway')).toBeUndefined();
  });
});
