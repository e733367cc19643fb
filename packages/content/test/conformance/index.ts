// Conformance suites that every implementation of a port must pass, plus fixtures and helpers for other tests.
export { extentsOf } from './extents-of.ts';
export { imageCatalogSuite } from './image-catalog-suite.ts';
export type { ImageCatalogHarness, ImageCatalogSubject } from './image-catalog-suite.ts';
export { originSuite } from './origin-suite.ts';
export type { OriginHarness, OriginSubject } from './origin-suite.ts';
export { packCacheSuite } from './pack-cache-suite.ts';
export type { PackCacheHarness, PackCacheSubject } from './pack-cache/subject.ts';
export { sampleManifest, sampleRecord } from './sample-image.ts';
export type { SampleRecordOptions } from './sample-image.ts';
export { digestsOf, samplePack } from './sample-pack.ts';
export type { SamplePack, SamplePackOptions } from './sample-pack.ts';
