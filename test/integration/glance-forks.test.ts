// Each Glance is forked from one preloaded uWSGI process, and must share nothing with the others.
import { mkdtempDisposable } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { readAccessLog, startGlance } from '@quarry/rig/openstack';
import { expect, onTestFinished, test } from 'vitest';
import { describeWithGlance } from '../glance/describe-with-glance.ts';

describeWithGlance('several Glances', () => {
  test('have their own configuration, images and log, and pause and stop independently', async () => {
    const root = await mkdtempDisposable(join(tmpdir(), 'quarry-glance-'));
    onTestFinished(() => root.remove());
    const start = async (name: string, extraConfig = '') => {
      const glance = await startGlance({ dir: join(root.path, name), extraConfig });
      onTestFinished(() => glance.stop());
      return glance;
    };
    const [capped, usual] = [await start('capped', '[DEFAULT]\nimage_size_cap = 10\n'), await start('usual')];
    const image = { name: 'a', diskFormat: 'raw', bytes: new Uint8Array(100) } as const;
    await expect(capped.createImage(image)).rejects.toThrow('413');

    await capped.pause();
    const { id } = await usual.createImage(image);
    capped.resume();
    await expect(capped.getImage(id)).rejects.toThrow('404');
    expect((await readAccessLog(capped)).map(({ status }) => status).toSorted((a, b) => a - b)).toEqual([
      201, 404, 413,
    ]);

    await expect(start('broken', '[glance_store]\ndefault_store = none\n')).rejects.toThrow('default_store');
    await capped.stop();
    await expect(capped.getImage(id)).rejects.toMatchObject({ cause: { code: 'ECONNREFUSED' } });
    expect(await usual.getImage(id)).toMatchObject({ status: 'active' });
  });
});
