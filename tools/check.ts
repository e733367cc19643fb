// Runs all static checks, continuing after a failure, and prints a summary. `npm run check -- types lint` runs only the
// listed steps.
import { spawn, spawnSync } from 'node:child_process';

interface Step {
  readonly script: string;
  readonly args: readonly string[];
  readonly onFailure: string;
  /** A program that npm does not install. Outside CI, the step is skipped without it. */
  readonly needs?: string;
}

const bin = (name: string): string => `node_modules/.bin/${name}`;

const steps: Readonly<Record<string, Step>> = {
  types: { script: bin('tsc'), args: ['-b'], onFailure: 'npm run build' },
  lint: { script: bin('oxlint'), args: ['--type-aware', '--deny-warnings'], onFailure: 'npm run lint' },
  shell: {
    script: 'tools/check-scripts.ts',
    args: ['shell'],
    onFailure: 'npm run check -- shell',
    needs: 'shellcheck',
  },
  python: { script: 'tools/check-scripts.ts', args: ['python'], onFailure: 'npm run check -- python' },
  format: { script: bin('biome'), args: ['format'], onFailure: 'fix with npm run format' },
  unused: { script: bin('knip'), args: ['--no-progress', '--no-config-hints'], onFailure: 'npm run check -- unused' },
  layers: {
    script: bin('vitest'),
    args: ['run', '--project', 'unit', 'test/architecture.test.ts'],
    onFailure: 'npm test -- architecture',
  },
  links: {
    script: bin('vitest'),
    args: ['run', '--project', 'unit', 'test/links.test.ts'],
    onFailure: 'npm run check -- links',
  },
};

/** Runs a step and captures its output, which is printed only if the step fails. */
function run({ script, args }: Step): Promise<{ passed: boolean; output: string }> {
  return new Promise((resolve, reject) => {
    const child = spawn(process.execPath, ['--conditions=source', script, ...args], {
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    const output: Buffer[] = [];
    child.stdout.on('data', (data: Buffer) => output.push(data));
    child.stderr.on('data', (data: Buffer) => output.push(data));
    child.on('error', reject);
    child.on('close', (code) => resolve({ passed: code === 0, output: Buffer.concat(output).toString() }));
  });
}

const requested = process.argv.slice(2);
const unknown = requested.filter((name) => !Object.hasOwn(steps, name));
if (unknown.length > 0) {
  console.error(`Unknown step: ${unknown.join(', ')}. Available steps: ${Object.keys(steps).join(', ')}.`);
  process.exit(2);
}

const failed: string[] = [];
let done = 0;
for (const [name, step] of Object.entries(steps)) {
  if (requested.length > 0 && !requested.includes(name)) continue;
  if (step.needs !== undefined && !process.env.CI && spawnSync(step.needs, ['--version']).error) {
    console.log(`skip    ${name.padEnd(8)} requires ${step.needs}`);
    continue;
  }
  const startedAtMs = performance.now();
  const { passed, output } = await run(step);
  const seconds = ((performance.now() - startedAtMs) / 1_000).toFixed(1);
  console.log(`${passed ? 'ok    ' : 'FAILED'}  ${name.padEnd(8)} ${seconds.padStart(5)} s`);
  done += 1;
  if (passed) continue;
  failed.push(`${name} (${step.onFailure})`);
  console.log(output.trimEnd().replaceAll(/^/gm, '        '));
}
console.log(
  failed.length === 0 ? `\nAll ${done} checks passed.` : `\n${failed.length} of ${done} failed: ${failed.join(', ')}`,
);
process.exitCode = failed.length === 0 ? 0 : 1;
