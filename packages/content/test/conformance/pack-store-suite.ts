import { describe } from 'vitest';
import { discardingLaws, readdingLaws } from './pack-store/discarding-laws.ts';
import { droppingLaws } from './pack-store/dropping-laws.ts';
import { evictingLaws, referenceLaws } from './pack-store/evicting-laws.ts';
import { findingLaws } from './pack-store/finding-laws.ts';
import { readingLaws } from './pack-store/reading-laws.ts';
import { reopeningLaws } from './pack-store/reopening-laws.ts';
import { stagingLaws, stageEndLaws } from './pack-store/staging-laws.ts';
import { stateLaws } from './pack-store/state-laws.ts';
import { fileHandleLaws } from './pack-store/file-handle-laws.ts';
import { lawsOf } from './pack-store/subject.ts';
import type { PackStoreHarness } from './pack-store/subject.ts';
import { writingLaws, listeningLaws } from './pack-store/writing-laws.ts';

/** Tests the rules of the PackStore port. */
export function packStoreSuite(name: string, harness: PackStoreHarness): void {
  describe(name, () => {
    const laws = lawsOf(harness);
    describe('its states', () => stateLaws(laws));
    describe('writing', () => writingLaws(laws));
    describe('listeners and buffers', () => listeningLaws(laws));
    describe('reading', () => readingLaws(laws));
    describe('file handles', () => fileHandleLaws(laws));
    describe('finding', () => findingLaws(laws));
    describe('staging', () => stagingLaws(laws));
    describe('ending a stage', () => stageEndLaws(laws));
    describe('keeping and evicting', () => evictingLaws(laws));
    describe('references and pins', () => referenceLaws(laws));
    describe('discarding', () => discardingLaws(laws));
    describe('adding a discarded pack', () => readdingLaws(laws, harness));
    describe('dropping and verifying', () => droppingLaws(laws, harness));
    if (harness.capabilities.isDurable) describe('reopening', () => reopeningLaws(laws));
  });
}
