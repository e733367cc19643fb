import { dedupScope as scopeOf, publicScope } from '@quarry/content';
import { expect, test } from 'vitest';
import { mayRestore } from '../src/purged-images.ts';

test('only a prefetch restores a private image that was purged by name or project', () => {
  const restores = (isPrefetch: boolean, dedupScope = scopeOf('project:a1'), isNamed = true) =>
    mayRestore({ kind: 'await', isPrefetch }, { dedupScope }, { atMs: 1, isNamed });
  expect([restores(true), restores(false)]).toEqual([true, false]);
  expect([restores(false, publicScope), restores(false, undefined, false)]).toEqual([true, true]);
});
