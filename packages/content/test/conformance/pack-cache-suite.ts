import { describe } from 'vitest';
import { discardingLaws, readdingLaws } from './pack-cache/discarding-laws.ts';
import { droppingLaws } from './pack-cache/dropping-laws.ts';
import { evictingLaws, referenceLaws } from './pack-cache/evicting-laws.ts';
import { findingLaws } from './pack-cache/finding-laws.ts';
import { readingLaws } from './pack-cache/reading-laws.ts';
import { reopeningLaws } from './pack-cache/reopening-laws.ts';
import { stagingLaws, stageEndLaws } from './pack-cache/staging-laws.ts';
import { stateLaws } from './pack-cache/state-laws.ts';
import { fileHandleLaws } from './pack-cache/file-handle-laws.ts';
import { lawsOf } from './pack-cache/subject.ts';
import type { PackCacheHarness } from './pack-cache/subject.ts';
import { writingLaws, listeningLaws } from './pack-cache/writing-laws.ts';

/** Conformance tests for the PackCache contract. */
export function packCacheSuite(name: string, harness: PackCacheHarness): void {
  describe(name, () => {
    const laws = lawsOf(harness);
    describe('lifecycle', () => stateLaws(laws));
    describe('writing', () => writingLaws(laws));
    describe('listeners and buffers', () => listeningLaws(laws));
    describe('reading', () => readingLaws(laws));
    describe('file handles', () => fileHandleLaws(laws));
    describe('chunk lookup', () => findingLaws(laws));
    describe('staging', () => stagingLaws(laws));
    describe('finishing and discarding a stage', () => stageEndLaws(laws));
    describe('eviction', () => evictingLaws(laws));
    describe('references and pins', () => referenceLaws(laws));
    describe('discarding', () => discardingLaws(laws));
    describe('re-adding a discarded pack', () => readdingLaws(laws, harness));
    describe('dropping and verifying', () => droppingLaws(laws, harness));
    if (harness.capabilities.isDurable) describe('reopening', () => reopeningLaws(laws));
  });
}
