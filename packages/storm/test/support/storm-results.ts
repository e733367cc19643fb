import type { MethodResult, LoadTestResult } from '../../src/run/load-test-result.ts';

export function methodResult(more: Partial<MethodResult> = {}): MethodResult {
  return {
    name: 'quarry',
    about: 'daemons',
    finished: 2,
    expectedToFinish: 2,
    right: 2,
    boundSeconds: 13.42,
    originPlainBytes: 34_000_000,
    makespanSeconds: 15.2,
    ratio: 15.2 / 13.4,
    p50Seconds: 14.9,
    p99Seconds: 15.2,
    storeBytes: 0,
    originBytes: 34_000_000,
    dayStoreBytes: 35_000_000,
    originAmplification: 34_000_000 / 33_554_432,
    wrongBytes: 0,
    cpuSecondsPerGb: 12,
    peakRssMiB: 120,
    cpuIdlePercent: 55,
    unshelves: [],
    failures: [],
    explanation: [],
    notes: [],
    ...more,
  };
}

export function resultOf(...contestants: LoadTestResult['contestants']): LoadTestResult {
  return {
    scenario: 'same-image',
    about: 'Every host unshelves the same image concurrently.',
    played: [],
    uniqueBytes: 33_554_432,
    seed: 1,
    hosts: 2,
    linkBytesPerSecond: 2.5e6,
    originBytesPerSecond: 2.5e6,
    imageBytes: { count: 1, smallest: 33_554_432, largest: 33_554_432 },
    boundSeconds: 13.42,
    boundBy: "the store's link",
    simulated: { makespanSeconds: 14.2, p50Seconds: 14, p99Seconds: 14.2, storeBytes: 0, originBytes: 33_554_432 },
    contestants,
  };
}
