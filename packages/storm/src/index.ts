/** The load test as a library. `main.ts` and `demo/main.ts` are the programs. See ../README.md. */
export type { DemoReport } from './demo/demo-report.ts';
export type { DownloadMethod, MethodRun } from './download-method.ts';
export { startLoadTestGlance } from './glance/load-test-glance.ts';
export { loadTestCli } from './main.ts';
export { createAria2 } from './methods/aria2.ts';
export { createDirect } from './methods/direct.ts';
export { createQuarry } from './methods/quarry.ts';
export type { Row } from './month/evaluate-month.ts';
export type { MonthResult } from './month/month-result.ts';
export { measureHostMemory } from './run/host-memory.ts';
export type { LoadTestResult, MethodResult } from './run/load-test-result.ts';
export { onSite } from './site.ts';
export { loadTestReport } from './watch/load-test-report.ts';
