import { expect, test } from 'vitest';
import { supportsAcls } from '../src/linux/index.ts';

test('detects a file system that does not support ACLs', () => {
  expect([supportsAcls('/proc'), supportsAcls('/missing')]).toEqual([false, true]);
});
