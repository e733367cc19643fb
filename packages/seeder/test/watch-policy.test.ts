import { describe, expect, test } from 'vitest';
import { defaultPolicy, parsePolicy } from '../src/index.ts';
import { evaluateImage } from '../src/watch-policy.ts';
import { listedImage } from './support.ts';

const DAY_MS = 86_400_000;

describe('a policy', () => {
  test('without one of its own a seeder takes public images, snapshots and shelved instances', () => {
    const evaluated = [
      listedImage('debian'),
      listedImage('vm-7-shelved', { visibility: 'private' }),
      listedImage('backup', { visibility: 'private', properties: { image_type: 'snapshot' } }),
      listedImage('secret', { visibility: 'private' }),
    ].map((image) => evaluateImage(defaultPolicy(30 * 86_400_000), image, 0).rule);
    expect(evaluated).toEqual(['public', 'shelved', 'snapshots', 'others']);
  });

  test('other private images are selected only when a host needs them, and skipped ones never', () => {
    const image = listedImage('secret', { visibility: 'private' });
    const skipping = parsePolicy({ rule: [{ name: 'no', action: 'skip' }, { name: 'all' }] }, 'policy.toml');
    expect(evaluateImage(defaultPolicy(30 * 86_400_000), image, 0).isSelected).toBe(false);
    expect(evaluateImage(defaultPolicy(30 * 86_400_000), image, 0, true).isSelected).toBe(true);
    expect(evaluateImage(skipping, image, 0, true).isSelected).toBe(false);
  });

  test('the first matching rule decides, and its name is the reason', () => {
    const policy = parsePolicy(
      {
        rule: [
          { name: 'no windows', action: 'skip', names: ['win-*'] },
          { name: 'all of alpha', projects: ['alpha'], priority: 3 },
        ],
      },
      'policy.toml',
    );
    expect(evaluateImage(policy, listedImage('win-2025'), 0)).toMatchObject({
      isSelected: false,
      reason: 'rule "no windows" skips it',
    });
    expect(evaluateImage(policy, listedImage('debian'), 0)).toMatchObject({
      isSelected: true,
      rule: 'all of alpha',
      priority: 3,
    });
  });

  test('a skipped image shows why the closest rule does not match', () => {
    const policy = parsePolicy(
      { rule: [{ name: 'fresh', tags: ['golden'], maxAge: '30d', maxSize: '1GiB' }] },
      'policy.toml',
    );
    const image = listedImage('old', { imageBytes: 2 ** 31, tags: ['golden'], createdAtMs: 0 });
    expect(evaluateImage(policy, image, 31 * DAY_MS).reason).toBe(
      'no rule selects it. The closest is "fresh": 2.00 GiB is more than 1.00 GiB, it is older than 720.0 h',
    );
  });

  test('what is deactivated, or has no data yet, is not taken by any rule', () => {
    expect(
      evaluateImage(defaultPolicy(30 * 86_400_000), listedImage('a', { status: 'deactivated' }), 0).isSelected,
    ).toBe(false);
    const queued = listedImage('b', { status: 'queued', imageBytes: undefined, content: undefined });
    expect(evaluateImage(defaultPolicy(30 * 86_400_000), queued, 0).reason).toBe(
      'it has no data yet. Its status is queued',
    );
  });

  test('a property is a condition, whatever its name', () => {
    const policy = parsePolicy({ rule: [{ name: 'a', properties: { constructor: 'x' } }] }, 'policy.toml');
    expect(evaluateImage(policy, listedImage('debian'), 0).rule).toBeUndefined();
  });

  test.each([
    [{}, 'policy.toml: it has no [[rule]]'],
    [{ rules: [] }, '"rules" is not allowed'],
    [{ rule: [{ action: 'take' }] }, 'rule 1: it needs a name'],
    [{ rule: [{ name: 'a', maxSize: 'big' }] }, 'rule 1 ("a"): maxSize is "big", but must be a size'],
    [{ rule: [{ name: 'a', visibility: ['open'] }] }, 'rule 1 ("a"): visibility has "open"'],
    [{ rule: [{ name: 'a', tag: ['x'] }] }, 'rule 1 ("a"): unknown key "tag"'],
    [{ rule: [{ name: 'a' }, { name: 'a' }] }, 'rule 2: an earlier rule already has the name "a"'],
    [{ rule: [{ name: 'a', action: 'skip' }] }, 'so it would select no image'],
    [{ rule: [{ name: 'a', minSize: '2GiB', maxSize: '1GiB' }] }, 'minSize is above maxSize'],
    [{ rule: [{ name: 'a', properties: { x: 1 } }] }, 'properties is {"x":1}, but must be a table of strings'],
  ])('%j is refused, and it is said where and why', (document, message) => {
    expect(() => parsePolicy(document, 'policy.toml')).toThrow(message);
  });
});
