import { expect, test } from 'vitest';
import { supportsAcls } from '../src/linux/index.ts';

test.runIf(process.platform === 'linux')('a file system without access control lists is recognized', () => {
  expect([supportsAcls('/proc'), supportsAcls('/missing')]).toEqual([false, true]);
});
