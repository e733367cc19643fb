import { PassThrough } from 'node:stream';
import { expect, test } from 'vitest';
import { promptYesNo } from '../../src/cli/confirm.ts';

test.each([
  ['y\n', true],
  ['Yes\n', true],
  ['n\n', false],
  ['\n', false],
  ['yes please\n', false],
  ['', false], // Ctrl-D
])('the confirmation prompt interprets the input %j as %j', async (answer, isYes) => {
  const input = new PassThrough();
  const requesting = promptYesNo('Continue? ', { input, output: new PassThrough() });
  input.end(answer);
  expect(await requesting).toBe(isYes);
});

test('Ctrl-C cancels the confirmation prompt', async () => {
  const stop = new AbortController();
  const requesting = promptYesNo('Continue? ', {
    input: new PassThrough(),
    output: new PassThrough(),
    signal: stop.signal,
  });
  stop.abort(new Error('stopped'));
  await expect(requesting).rejects.toThrow();
});
