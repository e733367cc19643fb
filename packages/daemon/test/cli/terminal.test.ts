import { createVirtualClock } from '@quarry/runtime';
import { describe, expect, test } from 'vitest';
import { createTerminal, progressLine, textTable } from '../../src/cli/terminal.ts';

function recorder(isTTY: boolean): { written: string[]; write(text: string): void; isTTY: boolean; columns: number } {
  const written: string[] = [];
  return { written, isTTY, columns: 80, write: (text) => void written.push(text) };
}

describe('terminal output', () => {
  test('draws a progress bar on a TTY and clears it before printing the result', () => {
    const [out, err] = [recorder(true), recorder(true)];
    const terminal = createTerminal({ out, err }, createVirtualClock(), { isJson: false });
    terminal.progress({ step: 'fetching', image: 'vm', doneBytes: 512, totalBytes: 1024 });
    terminal.result({ a: 1 }, () => 'done');
    expect(err.written[0]).toContain('downloading vm');
    expect(err.written[0]).toContain('50%');
    expect(err.written.at(-1)).toBe('\r\u001b[K');
    expect(out.written).toEqual(['done\n']);
  });

  test('when piped, prints a progress line only after another 10 s and another 10% of progress', async () => {
    const [out, err] = [recorder(false), recorder(false)];
    const clock = createVirtualClock();
    const terminal = createTerminal({ out, err }, clock, { isJson: false });
    for (let percent = 0; percent <= 100; percent += 1) {
      terminal.progress({ step: 'fetching', image: 'vm', doneBytes: percent * 2 ** 20, totalBytes: 100 * 2 ** 20 });
      await clock.advance(500);
    }
    terminal.result({ a: 1 }, () => 'done');
    expect(err.written).toEqual(
      [20, 40, 60, 80, 100].map((percent) => `downloading vm ${percent}% of 100.0 MiB, 2.00 MiB/s\n`),
    );
    expect(out.written).toEqual(['done\n']);
  });

  test('redraws text in place, truncated to the screen size', () => {
    const [out, err] = [{ ...recorder(true), rows: 3, columns: 5 }, recorder(true)];
    const terminal = createTerminal({ out, err }, createVirtualClock(), { isJson: false });
    terminal.redraw('too wide\nb\nc');
    terminal.redraw('d');
    expect(out.written).toEqual(['too w\u001b[K\nb\u001b[K\n\u001b[J', '\u001b[2Ad\u001b[K\n\u001b[J']);
  });

  test('prints only the result object with --json', () => {
    const [out, err] = [recorder(true), recorder(true)];
    const terminal = createTerminal({ out, err }, createVirtualClock(), { isJson: true });
    terminal.progress({ step: 'fetching', doneBytes: 1, totalBytes: 2 });
    terminal.note('a remark');
    terminal.result({ a: 1 }, () => 'done');
    expect(err.written).toEqual([]);
    expect(out.written.map((line) => JSON.parse(line) as unknown)).toEqual([{ a: 1 }]);
  });

  test('keeps the progress line narrower than the terminal', () => {
    const progress = {
      step: 'writing',
      image: 'a-rather-long-name-of-an-image.qcow2',
      doneBytes: 5e9,
      totalBytes: 2e10,
    };
    for (const columns of [20, 40, 60, 80, 200])
      expect(progressLine(progress, 1e9, columns).length).toBeLessThan(columns);
    expect(progressLine({ ...progress, totalBytes: 0, doneBytes: 0 }, 0, 100)).toContain('100%');
  });

  test('aligns table columns, with numbers right-aligned', () => {
    expect(
      textTable(
        ['image', 'size'],
        [
          ['vm-1', '5 MiB'],
          ['b', '120 MiB'],
        ],
      ),
    ).toBe('image  size\nvm-1     5 MiB\nb      120 MiB');
  });

  test('omits empty table columns', () => {
    const rows = [
      ['vm-1', '', '5 MiB'],
      ['b', '', '120 MiB'],
    ];
    expect(textTable(['image', 'id', 'size'], rows)).toBe('image  size\nvm-1     5 MiB\nb      120 MiB');
  });
});
