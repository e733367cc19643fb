import { formatBytes, formatRate, printable, printableData } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import type { Progress } from '../common/call-types.ts';

/**
 * A command's output. Results are written to standard output and everything else to standard error. Control characters
 * are escaped, so that a name cannot manipulate the terminal or inject a line.
 */
export interface Terminal {
  readonly isJson: boolean;
  /** Whether standard output is a terminal, which `redraw` requires. */
  readonly canRedraw: boolean;
  /**
   * Writes a result as JSON with `--json`, and otherwise as text. `toText` receives a copy of the value in which
   * control characters are escaped.
   */
  result<T>(value: T, toText: (value: T) => string): void;
  /** Replaces the text written by the previous `redraw`, truncating lines and columns that do not fit on the screen. */
  redraw(text: string): void;
  /** Writes human-readable lines to standard error. Does nothing with `--json`. */
  note(...lines: readonly string[]): void;
  /**
   * Shows a progress bar on a terminal. If standard error is a file or a pipe, writes a line instead, but only after at
   * least 10 seconds and 10% of progress since the previous line.
   */
  progress(progress: Progress): void;
}

interface Screen {
  write(text: string): unknown;
  readonly isTTY?: boolean;
  readonly columns?: number;
  readonly rows?: number;
}

export interface TerminalStreams {
  readonly out: Screen;
  readonly err: Screen;
}

const REDRAW_MS = 100;
const LINE_MS = 10_000;
const LINE_FRACTION = 0.1;

interface Mark {
  readonly atMs: number;
  readonly doneBytes: number;
}

export function createTerminal(
  streams: TerminalStreams,
  clock: Clock,
  options: { readonly isJson: boolean },
): Terminal {
  const { out, err } = streams;
  let isDrawn = false;
  let redrawnLines = 0;
  let step: string | undefined;
  let started: Mark | undefined;
  let displayed: Mark | undefined;
  /** Clears the progress bar so that other output can follow. */
  const endProgress = (): void => {
    if (isDrawn) err.write('\r\u001b[K');
    isDrawn = false;
  };
  /** Whether a progress update is due. A terminal shows the first update immediately, a log only after a delay. */
  const isDue = ({ doneBytes, totalBytes }: Progress, last: Mark, nowMs: number): boolean => {
    if (err.isTTY) return nowMs - last.atMs >= REDRAW_MS || !isDrawn;
    return nowMs - last.atMs >= LINE_MS && doneBytes - last.doneBytes >= LINE_FRACTION * (totalBytes ?? 0);
  };
  return {
    isJson: options.isJson,
    canRedraw: out.isTTY === true && !options.isJson,
    result(value, toText) {
      endProgress();
      const text = options.isJson ? JSON.stringify(value) : toText(printableData(value));
      if (text !== '') out.write(printableLines(text.split('\n')));
    },
    redraw(text) {
      const lines = text.split('\n').slice(0, (out.rows ?? 24) - 1);
      const up = redrawnLines > 0 ? `\u001b[${redrawnLines}A` : '';
      const drawn = lines.map((line) => `${printable(line).slice(0, out.columns ?? 80)}\u001b[K\n`);
      out.write(`${up}${drawn.join('')}\u001b[J`);
      redrawnLines = lines.length;
    },
    note(...lines) {
      endProgress();
      if (!options.isJson) err.write(printableLines(lines));
    },
    progress(progress) {
      if (options.isJson) return;
      const now = { atMs: clock.now(), doneBytes: progress.doneBytes };
      if (!started || !displayed || step !== `${progress.step} ${progress.image}`) {
        step = `${progress.step} ${progress.image}`;
        started = now;
        displayed = now;
      }
      if (!isDue(progress, displayed, now.atMs)) return;
      displayed = now;
      const elapsedMs = now.atMs - started.atMs;
      const rate = elapsedMs > 0 ? ((now.doneBytes - started.doneBytes) * 1000) / elapsedMs : 0;
      if (!err.isTTY) return void err.write(`${progressLine(progress, rate)}\n`);
      isDrawn = true;
      err.write(`\r\u001b[K${progressLine(progress, rate, err.columns ?? 80)}`);
    },
  };
}

export function printableLines(lines: readonly string[]): string {
  return lines.map((line) => `${printable(line)}\n`).join('');
}

/** Maps the daemon's step names to the terms used in the documentation. */
const STEPS: Readonly<Record<string, string>> = {
  fetching: 'downloading',
  ingesting: 'reading',
};

/**
 * Formats a line such as `downloading vm-01.qcow2 [#####-----] 52% of 23.3 MiB, 11.0 MiB/s`, truncated to the terminal
 * width. The bar is omitted if `columns` is undefined.
 */
export function progressLine(progress: Progress, bytesPerSecond: number, columns?: number): string {
  const { image, doneBytes, totalBytes } = progress;
  const step = STEPS[progress.step] ?? progress.step;
  const head = printable(image === undefined ? step : `${step} ${image}`);
  const tail = `, ${formatRate(bytesPerSecond)}`;
  const width = columns === undefined ? 0 : Math.min(30, columns - head.length - tail.length - 26);
  const line = `${head} ${progressBar(doneBytes, totalBytes, width)}${tail}`;
  return columns === undefined ? line : line.slice(0, columns - 1);
}

/**
 * Formats a bar such as `[#####-----] 52% of 23.3 MiB`, or only the byte count if the total is unknown. The bar is
 * omitted if it would be narrower than 5 characters.
 */
export function progressBar(doneBytes: number, totalBytes: number | null | undefined, width: number): string {
  if (totalBytes === undefined || totalBytes === null) return formatBytes(doneBytes);
  const share = totalBytes === 0 ? 1 : Math.min(1, doneBytes / totalBytes);
  const bar = width < 5 ? '' : `[${'#'.repeat(Math.round(share * width)).padEnd(width, '-')}] `;
  return `${bar}${String(Math.floor(share * 100)).padStart(width < 5 ? 0 : 3)}% of ${formatBytes(totalBytes)}`;
}

/** Formats a table with headings and padded columns. Numbers are right-aligned, and empty columns are omitted. */
export function textTable(headings: readonly string[], rows: readonly (readonly string[])[]): string {
  const columns = headings
    .map((heading, column) => ({
      column,
      contentWidth: Math.max(0, ...rows.map((row) => (row[column] ?? '').length)),
      headingWidth: heading.length,
    }))
    .filter(({ contentWidth }) => contentWidth > 0 || rows.length === 0);
  const line = (cells: readonly string[], isHeading: boolean): string =>
    columns
      .map(({ column, contentWidth, headingWidth }) => {
        const cell = cells[column] ?? '';
        const width = Math.max(contentWidth, headingWidth);
        const isNumber = !isHeading && /^[\d.]+( ?[A-Za-z%/]+)?$/.test(cell);
        return isNumber ? cell.padStart(width) : cell.padEnd(width);
      })
      .join('  ')
      .trimEnd();
  return [line(headings, true), ...rows.map((row) => line(row, false))].join('\n');
}

/** Returns a prefix of the image ID, which commands accept in place of the ID. Empty if the image's name is its ID. */
export function shortId({ image, name }: { readonly image: string; readonly name: string }): string {
  return image === name ? '' : image.slice(0, 8);
}

/** Matches the space between a number and its unit, where a line must not be broken. */
const UNIT_SPACE = /(?<=\d) (?=[KMGT]?i?B\b|m?s\b|min\b|h\b|%)/g;

/** Wraps text at spaces. Words longer than a line are not split, so that they can still be copied and pasted. */
export function wrap(text: string, width: number): string[] {
  const indent = /^ */.exec(text)?.[0] ?? '';
  const lines: string[] = [];
  let line = text.replaceAll(UNIT_SPACE, '\u00a0');
  while (line.length > width) {
    const at = line.lastIndexOf(' ', width);
    const end = at > indent.length ? at : line.indexOf(' ', width);
    if (end < 0) break;
    lines.push(line.slice(0, end));
    line = `${indent}${line.slice(end + 1)}`;
  }
  return [...lines, line].map((part) => part.replaceAll('\u00a0', ' '));
}

export function shortened(name: string, length: number): string {
  return name.length <= length ? name : `${name.slice(0, length - 1)}…`;
}
