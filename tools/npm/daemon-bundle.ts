import { join } from 'node:path';
import type * as InClone from '@quarry/rig/daemon-bundle';

/** Returns one of the bundles that `prepare.ts` has built. This module runs from `dist/lib`. */
export const makeDaemonBundle: typeof InClone.makeDaemonBundle = async (_directory, { isMalicious }) =>
  join(import.meta.dirname, isMalicious ? '../malicious/quarry.mjs' : '../quarry.mjs');
