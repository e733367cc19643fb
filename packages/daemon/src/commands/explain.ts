import type { FetchExplanation, FetchSummary } from '@quarry/console';
import { formatBytes } from '@quarry/runtime';
import { examples } from '../cli/command-help.ts';
import type { Cli, Names } from '../cli/feature-cli.ts';
import { textTable } from '../cli/terminal.ts';
import { explainFetch, listFetches } from '../control/control-api.ts';

/** Adds `explain`, which says why a download took as long as it did. Without an argument, it lists recent downloads. */
export function addExplain(cli: Cli): void {
  const command = cli.program
    .command('explain')
    .argument('[download]', 'Id of a download, or an image for its latest one; add @HOST for another host')
    .description('Explain why a download took long, or list the latest ones')
    .addHelpText('after', examples('quarry explain', 'quarry explain debian-12@compute-7'));
  cli.run(command, async ({ send, print }, _, [what = '']) => {
    const at = what.lastIndexOf('@');
    const [name, host] = at < 0 ? [what, ''] : [what.slice(0, at), what.slice(at + 1)];
    if (name !== '') {
      const explanation = await send(explainFetch, { rest: name, host });
      const { image } = explanation;
      return await print(explanation, (shown, names) => explanationText(shown).replaceAll(image, names.image(image)));
    }
    const downloads = (await send(listFetches, { host })).toSorted((a, b) => b.durationMs - a.durationMs);
    await print(downloads, downloadsText);
  });
}

const BAR = 40;

function explanationText({ words, waits, timeline, durationMs }: FetchExplanation): string {
  const whole = Math.max(1, durationMs);
  const bar = (fromMs: number, toMs: number): string => {
    const from = Math.min(BAR - 1, Math.max(0, Math.floor((BAR * fromMs) / whole)));
    const length = Math.max(1, Math.min(BAR - from, Math.round((BAR * (toMs - fromMs)) / whole)));
    return `${' '.repeat(from)}${'█'.repeat(length)}${' '.repeat(BAR - from - length)}`;
  };
  return [
    ...words,
    '',
    ...waits.map(({ cause, ms }) => `${(ms / 1000).toFixed(2).padStart(9)} s  ${cause}`),
    '',
    ...timeline.map(
      ({ fromMs, toMs, what, bytes }) =>
        `${(fromMs / 1000).toFixed(2).padStart(8)} s │${bar(fromMs, toMs)}│ ${what}${bytes > 0 ? `, ${formatBytes(bytes)}` : ''}`,
    ),
  ].join('\n');
}

function downloadsText(downloads: readonly FetchSummary[], names: Names): string {
  if (downloads.length === 0) return 'No downloads yet.';
  return textTable(
    ['download', 'image', 'via', 'took', 'size', 'cause'],
    downloads.map(({ fetch, image, via, durationMs, isOk, imageBytes, cause }) => [
      fetch,
      names.image(image),
      via,
      `${(durationMs / 1000).toFixed(2)} s`,
      formatBytes(imageBytes),
      isOk ? cause : `failed: ${cause}`,
    ]),
  );
}
