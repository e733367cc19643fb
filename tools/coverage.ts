import { readFileSync } from 'node:fs';
import { join } from 'node:path';

const root = join(import.meta.dirname, '..');

interface Lines {
  readonly covered: number;
  readonly total: number;
}

/** Prints per-package line coverage from the last test run. vitest.config.ts defines which files are included. */
export function printCoverage(): void {
  const summary = readFileSync(join(root, 'coverage/coverage-summary.json'), 'utf8');
  const { total, ...files } = JSON.parse(summary) as Readonly<Record<string, { readonly lines: Lines }>>;
  const byPackage = Map.groupBy(Object.entries(files), ([path]) => path.slice(root.length).split('/')[2] ?? '');
  console.log(`\n${'package'.padEnd(12)}${['covered', 'lines', '%'].map((title) => title.padStart(9)).join('')}`);
  for (const [name, entries] of byPackage)
    printRow(
      name,
      entries.map(([, { lines }]) => lines),
    );
  if (total) printRow('total', [total.lines]);
  console.log(
    '\nReports: coverage/index.html and coverage/lcov.info. Code run in killed processes or in the browser is not counted.',
  );
}

function printRow(name: string, files: readonly Lines[]): void {
  const covered = files.reduce((sum, lines) => sum + lines.covered, 0);
  const total = files.reduce((sum, lines) => sum + lines.total, 0);
  const cells = [covered, total, ((100 * covered) / total).toFixed(1)];
  console.log(`${name.padEnd(12)}${cells.map((cell) => String(cell).padStart(9)).join('')}`);
}
