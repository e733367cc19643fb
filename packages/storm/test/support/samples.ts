/** Sample results, for the tests of pages that display a load test. */
export * from './recordings.ts';
export * from './storm-results.ts';
