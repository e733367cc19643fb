import { createHash } from 'node:crypto';
import { compilePage } from './compile-page.ts';
import type { LoadTestReport } from './report.ts';

export { resample, sampleIntervalMs } from './report.ts';
export type { Problem, LoadTestOutcome, LoadTestReport } from './report.ts';

/**
 * Builds a load test report as a self-contained HTML file. Its content security policy allows only the inline script
 * and style, and no network requests.
 */
export async function buildReport(report: LoadTestReport): Promise<string> {
  const files = await compilePage('report-main.tsx');
  const textOf = (file: string): string => new TextDecoder().decode(files.find(({ name }) => name === file)?.bytes);
  const script = textOf('page.js');
  const style = textOf('look.css');
  const hash = (text: string): string => `'sha256-${createHash('sha256').update(text).digest('base64')}'`;
  // Escape "<" so that text in the data cannot close the enclosing script element.
  const data = JSON.stringify(report).replaceAll('<', String.raw`\u003c`);
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta http-equiv="content-security-policy" content="default-src 'none'; script-src ${hash(script)}; style-src ${hash(style)}">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Quarry</title>
<style>${style}</style>
<div id="page"><noscript>This report needs JavaScript.</noscript></div>
<script id="report" type="application/json">${data}</script>
<script type="module">${script}</script>
</html>
`;
}
