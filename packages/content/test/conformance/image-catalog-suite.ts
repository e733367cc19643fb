import * as fc from 'fast-check';
import { afterEach, describe, expect, test } from 'vitest';
import type { ImageCatalog } from '../../src/ports/image-catalog.ts';
import { imageRef, manifestId } from '../../src/ids.ts';
import type { ImageRecord } from '../../src/image-record.ts';
import { expectCode } from './pack-cache/subject.ts';
import { sampleManifest, sampleRecord } from './sample-image.ts';

export interface ImageCatalogSubject {
  readonly catalog: ImageCatalog;
  readonly close: () => Promise<void>;
  /** Closes the catalog and reopens it with the same data. Omitted if the catalog is not persistent. */
  readonly reopen?: () => Promise<ImageCatalog>;
  /** Closes the catalog and removes its files. */
  dispose(): Promise<void>;
}

export interface ImageCatalogHarness {
  readonly create: () => Promise<ImageCatalogSubject>;
  readonly capabilities: { readonly isDurable: boolean };
}

/** Conformance tests for the ImageCatalog contract. */
export function imageCatalogSuite(name: string, harness: ImageCatalogHarness): void {
  describe(name, () => {
    const subjects: ImageCatalogSubject[] = [];
    afterEach(async () => {
      for (const subject of subjects.splice(0)) await subject.dispose();
    });
    const subject = async (): Promise<ImageCatalogSubject> => {
      const created = await harness.create();
      subjects.push(created);
      return created;
    };

    findingTests(subject);
    removingTests(subject);
    countingTests(subject);
    closingTests(subject, harness.capabilities);
  });
}

/** Tests for storing and looking up records and manifests. */
function findingTests(subject: () => Promise<ImageCatalogSubject>): void {
  test('finds a manifest by its ID, and returns undefined for an unknown ID', async () => {
    const { catalog } = await subject();
    const manifest = sampleManifest(1);
    await catalog.putManifest(manifest);
    await catalog.putManifest(manifest);
    expect(await catalog.findManifest(manifest.id)).toEqual(manifest);
    expect(await catalog.findManifest(manifestId('0'.repeat(64)))).toBeUndefined();
  });

  test('finds a record by its ref, and returns no records for an unknown ref', async () => {
    const { catalog } = await subject();
    const record = sampleRecord({ ref: 'debian 12' });
    expect(await catalog.putRecord(record)).toBe(true);
    expect(await catalog.findRecords(record.ref)).toEqual([record]);
    expect(await catalog.findRecords(imageRef('debian'))).toEqual([]);
    expect(await catalog.findRecords(imageRef('debian 12 '))).toEqual([]);
  });

  test('keeps only the latest record from each publisher, regardless of arrival order', async () => {
    const { catalog } = await subject();
    const [older, latest, same] = [
      sampleRecord({ publishedAtMs: 1000, manifest: 1 }),
      sampleRecord({ publishedAtMs: 3000, manifest: 2 }),
      sampleRecord({ publishedAtMs: 3000, manifest: 3 }),
    ];
    expect(await catalog.putRecord(older)).toBe(true);
    expect(await catalog.putRecord(latest)).toBe(true);
    expect(await catalog.putRecord(older)).toBe(false);
    expect(await catalog.putRecord(same)).toBe(false);
    expect(await catalog.findRecords(latest.ref)).toEqual([latest]);
  });

  test('keeps the latest record when many records for one ref are stored concurrently', async () => {
    const { catalog } = await subject();
    const records = Array.from({ length: 20 }, (_, i) => sampleRecord({ publishedAtMs: 1000 + ((i * 7) % 20) }));
    await Promise.all(records.map((record) => catalog.putRecord(record)));
    expect((await catalog.findRecords(imageRef('image'))).map((r) => r.publishedAtMs)).toEqual([1019]);
  });

  test('keeps records from several publishers and returns them newest first', async () => {
    const { catalog } = await subject();
    const records = [3, 1, 2].map((n) => sampleRecord({ publisher: n, publishedAtMs: n * 1000 }));
    for (const record of records) await catalog.putRecord(record);
    expect((await catalog.findRecords(imageRef('image'))).map((r) => r.publishedAtMs)).toEqual([3000, 2000, 1000]);
  });

  test('lists records sorted by the UTF-8 bytes of their refs', async () => {
    const { catalog } = await subject();
    const refs = ['b', 'a', 'a b', 'ab', 'ä', '\u{1f4bf}', '\uffee'];
    for (const ref of refs) await catalog.putRecord(sampleRecord({ ref }));
    await catalog.putRecord(sampleRecord({ ref: 'ab', publisher: 2, publishedAtMs: 9000 }));
    const listed = (await collect(catalog.listRecords())).map((r) => [r.ref, r.publishedAtMs]);
    expect(listed).toEqual([
      ['a', 1000],
      ['a b', 1000],
      ['ab', 9000],
      ['ab', 1000],
      ['b', 1000],
      ['ä', 1000],
      ['\uffee', 1000],
      ['\u{1f4bf}', 1000],
    ]);
  });

  test('allows the caller to stop iterating over a listing early', async () => {
    const { catalog } = await subject();
    for (const ref of ['a', 'b', 'c']) await catalog.putRecord(sampleRecord({ ref }));
    for await (const record of catalog.listRecords()) {
      expect(record.ref).toBe('a');
      break;
    }
  });
}

/** Tests for removing and replacing records and manifests. */
function removingTests(subject: () => Promise<ImageCatalogSubject>): void {
  test("removes a ref's records along with any manifests that are no longer referenced", async () => {
    const { catalog } = await subject();
    const [shared, own] = [sampleManifest(1), sampleManifest(2)];
    await catalog.putManifest(shared);
    await catalog.putManifest(own);
    await catalog.putRecord(sampleRecord({ ref: 'a', manifest: 1 }));
    await catalog.putRecord(sampleRecord({ ref: 'a', publisher: 2, manifest: 2 }));
    await catalog.putRecord(sampleRecord({ ref: 'ab', manifest: 1 }));
    expect(await catalog.removeRecords(imageRef('a'))).toBe(2);
    expect(await catalog.findRecords(imageRef('a'))).toEqual([]);
    expect(await catalog.findRecords(imageRef('ab'))).toHaveLength(1);
    expect(await catalog.findManifest(shared.id)).toEqual(shared);
    expect(await catalog.findManifest(own.id)).toBeUndefined();
    expect(await catalog.removeRecords(imageRef('ab'))).toBe(1);
    expect(await catalog.findManifest(shared.id)).toBeUndefined();
    expect(await catalog.removeRecords(imageRef('a'))).toBe(0);
  });

  test('removes only the records that match the predicate', async () => {
    const { catalog } = await subject();
    const [shared, own] = [sampleManifest(1), sampleManifest(2)];
    await catalog.putManifest(shared);
    await catalog.putManifest(own);
    const kept = sampleRecord({ manifest: 1 });
    await catalog.putRecord(kept);
    await catalog.putRecord(sampleRecord({ publisher: 2, manifest: 1 }));
    await catalog.putRecord(sampleRecord({ publisher: 3, manifest: 2 }));
    const isOthers = (record: ImageRecord): boolean => record.publisher[0] !== 1;
    expect(await catalog.removeRecords(kept.ref, { where: isOthers })).toBe(2);
    expect(await catalog.findRecords(kept.ref)).toEqual([kept]);
    expect(await catalog.findManifest(shared.id)).toEqual(shared);
    expect(await catalog.findManifest(own.id)).toBeUndefined();
    expect(await catalog.removeRecords(kept.ref, { where: isOthers })).toBe(0);
  });

  test('removes a manifest when its last record is replaced, but keeps a manifest that never had a record', async () => {
    const { catalog } = await subject();
    const [replaced, unnamed] = [sampleManifest(1), sampleManifest(3)];
    await catalog.putManifest(replaced);
    await catalog.putManifest(unnamed);
    await catalog.putRecord(sampleRecord({ manifest: 1 }));
    await catalog.putRecord(sampleRecord({ manifest: 1, publishedAtMs: 2000 }));
    expect(await catalog.findManifest(replaced.id)).toEqual(replaced);
    await catalog.putRecord(sampleRecord({ manifest: 2, publishedAtMs: 3000 }));
    expect(await catalog.findManifest(replaced.id)).toBeUndefined();
    expect(await catalog.findManifest(unnamed.id)).toEqual(unnamed);
  });

  test("notifies listeners of each change with the ref's current records", async () => {
    const { catalog } = await subject();
    const events: [string, number[]][] = [];
    const stop = catalog.onChange((ref, records) => events.push([ref, records.map((r) => r.publishedAtMs)]));
    await catalog.putRecord(sampleRecord({ ref: 'a', publishedAtMs: 1000 }));
    expect(events).toEqual([['a', [1000]]]);
    await catalog.putRecord(sampleRecord({ ref: 'a', publisher: 2, publishedAtMs: 2000 }));
    await catalog.putRecord(sampleRecord({ ref: 'a', publishedAtMs: 500 })); // older than the stored one, so ignored
    await catalog.putManifest(sampleManifest(1));
    await catalog.removeRecords(imageRef('b'));
    await catalog.removeRecords(imageRef('a'));
    expect(events.slice(1)).toEqual([
      ['a', [2000, 1000]],
      ['a', []],
    ]);
    stop();
    await catalog.putRecord(sampleRecord({ ref: 'a', publishedAtMs: 3000 }));
    expect(events).toHaveLength(3);
  });
}

function countingTests(subject: () => Promise<ImageCatalogSubject>): void {
  test('keeps record counts and pack use counts consistent with the listing after random changes', async () => {
    const { catalog } = await subject();
    const step = fc.record({
      kind: fc.constantFrom('manifest', 'record', 'record', 'removal'),
      ref: fc.constantFrom('a', 'b'),
      publisher: fc.constantFrom(1, 2),
      manifest: fc.constantFrom(1, 2),
      publishedAtMs: fc.nat(5),
    });
    for (const { kind, ...fields } of await fc.sample(step, { numRuns: 150, seed: 1 })) {
      if (kind === 'manifest') await catalog.putManifest(sampleManifest(fields.manifest), { isDurable: false });
      if (kind === 'record') await catalog.putRecord(sampleRecord(fields), { isDurable: false });
      if (kind === 'removal') await catalog.removeRecords(imageRef(fields.ref));
      const records = await collect(catalog.listRecords());
      for (const { id, packs } of [sampleManifest(1), sampleManifest(2)]) {
        const naming = records.filter(({ manifest }) => manifest === id).length;
        expect(await catalog.countRecords(id)).toBe(naming);
        expect(await catalog.countUses(packs)).toEqual([(await catalog.findManifest(id)) ? naming : 0]);
      }
    }
  });
}

/** Tests for closing, aborting and persistence. */
function closingTests(
  subject: () => Promise<ImageCatalogSubject>,
  { isDurable }: ImageCatalogHarness['capabilities'],
): void {
  test('rejects every call with CACHE_CLOSED after close', async () => {
    const { catalog, close } = await subject();
    const record = sampleRecord({});
    await close();
    await expectCode(catalog.putManifest(sampleManifest(1)), 'CACHE_CLOSED');
    await expectCode(catalog.findManifest(record.manifest), 'CACHE_CLOSED');
    await expectCode(catalog.putRecord(record), 'CACHE_CLOSED');
    await expectCode(catalog.findRecords(record.ref), 'CACHE_CLOSED');
    await expectCode(catalog.removeRecords(record.ref), 'CACHE_CLOSED');
    await expectCode(collect(catalog.listRecords()), 'CACHE_CLOSED');
  });

  test('rejects every call with the abort reason if the signal is already aborted', async () => {
    const { catalog } = await subject();
    const record = sampleRecord({});
    const reason = new Error('no longer wanted');
    const options = { signal: AbortSignal.abort(reason) };
    await expect(catalog.putManifest(sampleManifest(1), options)).rejects.toBe(reason);
    await expect(catalog.findManifest(record.manifest, options)).rejects.toBe(reason);
    await expect(catalog.putRecord(record, options)).rejects.toBe(reason);
    await expect(catalog.findRecords(record.ref, options)).rejects.toBe(reason);
    await expect(catalog.removeRecords(record.ref, options)).rejects.toBe(reason);
    await expect(collect(catalog.listRecords(options))).rejects.toBe(reason);
  });

  if (isDurable) {
    test('retains manifests and records after reopening', async () => {
      const { catalog, reopen } = await subject();
      const manifest = sampleManifest(1);
      const record = sampleRecord({ manifest: 1 });
      await catalog.putManifest(manifest);
      await catalog.putRecord(record);
      await catalog.putRecord(sampleRecord({ ref: 'gone' }));
      await catalog.removeRecords(imageRef('gone'));
      const reopened = await reopen?.();
      if (!reopened) throw new TypeError('the harness of a durable catalog must provide reopen');
      expect(await reopened.findManifest(manifest.id)).toEqual(manifest);
      expect(await collect(reopened.listRecords())).toEqual([record]);
    });
  }
}

async function collect(records: AsyncIterable<ImageRecord>): Promise<ImageRecord[]> {
  const all: ImageRecord[] = [];
  for await (const record of records) all.push(record);
  return all;
}
