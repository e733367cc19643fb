import { CodedError } from '@quarry/runtime';
import { describe, expect, test } from 'vitest';
import { exitCodeFor, Interrupted } from '../../src/cli/exit-codes.ts';

describe('exit codes', () => {
  test.each([
    ['CONFIG_UNKNOWN_KEY', 2],
    ['ORIGIN_NOT_FOUND', 3],
    ['SWARM_NO_SOURCE', 3],
    ['ORIGIN_UNAVAILABLE', 4],
    ['ORIGIN_NO_RANGE', 4],
    ['ORIGIN_BAD_URL', 2],
    ['ORIGIN_BAD_CREDENTIALS', 2],
    ['SEEDER_BAD_POLICY', 2],
    ['CLI_INCOMPLETE', 4],
    ['CONTROL_NO_DAEMON', 4],
    ['CONTENT_DIGEST_MISMATCH', 5],
    ['CACHE_LOCKED', 6],
    ['CACHE_DISK_FULL', 7],
    ['LAZY_NO_SPACE', 7],
    ['SWARM_OTHER_CLUSTER', 4],
    ['ENOSPC', 7],
    ['SOMETHING_ELSE', 1],
  ])('maps the error %s to exit code %i', (code, expected) => {
    expect(exitCodeFor(new CodedError(code, 'message'))).toBe(expected);
  });

  test("uses the daemon's error code for an error received over the control socket", () => {
    expect(
      exitCodeFor(
        new CodedError('CONTROL_REMOTE', 'message', {
          details: { codes: ['IMAGE_SOURCE_FAILED', 'ORIGIN_NOT_FOUND'] },
        }),
      ),
    ).toBe(3);
  });

  test('distinguishes an image that the origin refuses to serve from one that does not exist', () => {
    const forbidden = new CodedError('ORIGIN_FORBIDDEN', 'deactivated');
    expect(exitCodeFor(new CodedError('IMAGE_NOT_FOUND', 'nobody', { cause: forbidden }))).toBe(4);
    expect(exitCodeFor(new CodedError('IMAGE_NOT_FOUND', 'nobody'))).toBe(3);
  });

  test('derives the exit code from the cause if the error has no code', () => {
    expect(exitCodeFor(new Error('outer', { cause: new CodedError('CACHE_DISK_FULL', 'inner') }))).toBe(7);
  });

  test('exits with 130 after Ctrl-C, even if the interruption is only the cause of another error', () => {
    expect(exitCodeFor(new Interrupted('SIGINT'))).toBe(130);
    expect(exitCodeFor(new Error('aborted', { cause: new Interrupted('SIGINT') }))).toBe(130);
  });
});
