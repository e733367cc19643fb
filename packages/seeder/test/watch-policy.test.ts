import { describe, expect, test } from 'vitest';
import { defaultPolicy, parsePolicy } from '../src/index.ts';
import { evaluateImage } from '../src/watch-policy.ts';
import { listedImage } from './support.ts';

const DAY_MS = 86_400_000;

describe('watch policy', () => {
  test('selects public images, snapshots and shelved instances by default', () => {
    const evaluated = [
      listedImage('debian'),
      listedImage('vm-7-shelved', { visibility: 'private' }),
      listedImage('backup', { visibility: 'private', properties: { image_type: 'snapshot' } }),
      listedImage('secret', { visibility: 'private' }),
    ].map((image) => evaluateImage(defaultPolicy(30 * 86_400_000), image, 0).rule);
    expect(evaluated).toEqual(['public', 'shelved', 'snapshots', 'others']);
  });

  test('selects other private images only when a host requests them, and never selects images that a rule skips', () => {
    const image = listedImage('secret', { visibility: 'private' });
    const skipping = parsePolicy({ rule: [{ name: 'no', action: 'skip' }, { name: 'all' }] }, 'policy.toml');
    expect(evaluateImage(defaultPolicy(30 * 86_400_000), image, 0).isSelected).toBe(false);
    expect(evaluateImage(defaultPolicy(30 * 86_400_000), image, 0, true).isSelected).toBe(true);
    expect(evaluateImage(skipping, image, 0, true).isSelected).toBe(false);
  });

  test("selects an image that is only in other sites' stores only when a host requests it", () => {
    const policy = { ...defaultPolicy(DAY_MS), stores: ['edge'] };
    const isSelected = (properties: Record<string, string>, isRequested = false): boolean =>
      evaluateImage(policy, listedImage('debian', { properties }), 0, isRequested).isSelected;
    expect(
      [{ stores: 'central,edge' }, {}, { stores: 'central,edge2' }].map((one) =>
        isSelected(one as Record<string, string>),
      ),
    ).toEqual([true, true, false]);
    expect(isSelected({ stores: 'central' }, true)).toBe(true);
  });

  test('applies the first matching rule and reports its name as the reason', () => {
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
      reason: 'rule "no windows" skips the image',
    });
    expect(evaluateImage(policy, listedImage('debian'), 0)).toMatchObject({
      isSelected: true,
      rule: 'all of alpha',
      priority: 3,
    });
  });

  test('explains why a skipped image does not match the closest rule', () => {
    const policy = parsePolicy(
      { rule: [{ name: 'fresh', tags: ['golden'], maxAge: '30d', maxSize: '1GiB' }] },
      'policy.toml',
    );
    const image = listedImage('old', { imageBytes: 2 ** 31, tags: ['golden'], createdAtMs: 0 });
    expect(evaluateImage(policy, image, 31 * DAY_MS).reason).toBe(
      'no rule selects the image. The closest is "fresh": its size 2.00 GiB is above the maximum of 1.00 GiB, it is older than 720.0 h',
    );
  });

  test('never selects an image that is deactivated or has no data yet', () => {
    expect(
      evaluateImage(defaultPolicy(30 * 86_400_000), listedImage('a', { status: 'deactivated' }), 0).isSelected,
    ).toBe(false);
    const queued = listedImage('b', { status: 'queued', imageBytes: undefined, content: undefined });
    expect(evaluateImage(defaultPolicy(30 * 86_400_000), queued, 0).reason).toBe(
      'the image has no data yet (status: queued)',
    );
  });

  test('enforces a property condition even if the property is named "constructor"', () => {
    const policy = parsePolicy({ rule: [{ name: 'a', properties: { constructor: 'x' } }] }, 'policy.toml');
    expect(evaluateImage(policy, listedImage('debian'), 0).rule).toBeUndefined();
  });

  test.each([
    [{}, 'policy.toml: the policy has no [[rule]]'],
    [{ rules: [] }, '"rules" is not allowed'],
    [{ rule: [{ action: 'take' }] }, 'rule 1: missing required key "name"'],
    [{ rule: [{ name: 'a', maxSize: 200 }] }, 'maxSize is 200, but must be a size'],
    [{ rule: [{ name: 'a', maxSize: 'big' }] }, 'rule 1 ("a"): maxSize is "big", but must be a size'],
    [{ rule: [{ name: 'a', visibility: ['open'] }] }, 'rule 1 ("a"): visibility contains "open"'],
    [{ rule: [{ name: 'a', tag: ['x'] }] }, 'rule 1 ("a"): unknown key "tag"'],
    [{ rule: [{ name: 'a' }, { name: 'a' }] }, 'rule 2: an earlier rule already has the name "a"'],
    [{ rule: [{ name: 'a', action: 'skip' }] }, 'so the policy would select no images'],
    [{ rule: [{ name: 'a', minSize: '2GiB', maxSize: '1GiB' }] }, 'minSize is greater than maxSize'],
    [{ rule: [{ name: 'a', properties: { x: 1 } }] }, 'properties is {"x":1}, but must be a table of strings'],
  ])('rejects the policy %j, and reports the location and cause of the error', (document, message) => {
    expect(() => parsePolicy(document, 'policy.toml')).toThrow(message);
  });
});
