import { describe } from 'vitest';
import { discardingTests, readdingTests } from './pack-cache/discarding-contract.ts';
import { droppingTests } from './pack-cache/dropping-contract.ts';
import { evictingTests, referenceTests } from './pack-cache/evicting-contract.ts';
import { findingTests } from './pack-cache/finding-contract.ts';
import { readingTests } from './pack-cache/reading-contract.ts';
import { reopeningTests } from './pack-cache/reopening-contract.ts';
import { stagingTests, stageEndTests } from './pack-cache/staging-contract.ts';
import { stateTests } from './pack-cache/state-contract.ts';
import { fileHandleTests } from './pack-cache/file-handle-contract.ts';
import { createSuiteContext } from './pack-cache/subject.ts';
import type { PackCacheHarness } from './pack-cache/subject.ts';
import { writingTests, listeningTests } from './pack-cache/writing-contract.ts';

/** Conformance tests for the PackCache contract. */
export function packCacheSuite(name: string, harness: PackCacheHarness): void {
  describe(name, () => {
    const context = createSuiteContext(harness);
    describe('lifecycle', () => stateTests(context));
    describe('writing', () => writingTests(context));
    describe('listeners and buffers', () => listeningTests(context));
    describe('reading', () => readingTests(context));
    describe('file handles', () => fileHandleTests(context));
    describe('chunk lookup', () => findingTests(context));
    describe('staging', () => stagingTests(context));
    describe('finishing and discarding a stage', () => stageEndTests(context));
    describe('eviction', () => evictingTests(context));
    describe('references and pins', () => referenceTests(context));
    describe('discarding', () => discardingTests(context));
    describe('re-adding a discarded pack', () => readdingTests(context, harness));
    describe('dropping and verifying', () => droppingTests(context, harness));
    if (harness.capabilities.isDurable) describe('reopening', () => reopeningTests(context));
  });
}
