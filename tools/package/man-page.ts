import { allCommands, fullName, helpText } from '../../packages/daemon/src/cli/command-help.ts';
import { exitCodes } from '../../packages/daemon/src/cli/exit-codes.ts';
import type { createProgram } from '../../packages/daemon/src/program/run-cli.ts';
import { configKeys, settingOf } from '../../packages/daemon/src/catalogs.ts';

type Command = ReturnType<typeof createProgram>;
type Option = Command['options'][number];

/**
 * Generates man(7) pages from the command and setting definitions: quarry(1), plus one page per command. Returns the
 * troff source keyed by page name. `date` has the format YYYY-MM-DD.
 */
export function manPages(program: Command, date: string): ReadonlyMap<string, string> {
  const header = (name: string): string =>
    `.TH ${name.toUpperCase()} 1 ${date} "quarry ${program.version() ?? ''}" "User Commands"`;
  return new Map([
    ['quarry', [header('quarry'), ...overview(program)].join('\n')],
    ...program.commands.flatMap(allCommands).map((command) => {
      const name = pageName(command);
      return [name, [header(name), ...commandPage(command)].join('\n')] as const;
    }),
  ]);
}

function pageName(command: Command): string {
  return fullName(command).replaceAll(' ', '-');
}

function overview(program: Command): string[] {
  return [
    '.SH NAME',
    'quarry \\- peer-to-peer image cache for OpenStack Nova and Glance',
    '.SH SYNOPSIS',
    '.B quarry',
    '.I command',
    '[\\fIoption\\fR ...] [\\fIargument\\fR ...]',
    '.SH DESCRIPTION',
    text(program.description()),
    '.PP',
    'The \\fBnode\\fR and \\fBseed\\fR commands run the daemon. Most other commands require a running daemon.',
    '.SH OPTIONS',
    ...program.options.map(option),
    '.SH COMMANDS',
    ...program.commands.map(
      (command) => `.TP\n.BR ${escape(pageName(command))} (1)\n${text(command.summary() || command.description())}`,
    ),
    '.SH SETTINGS',
    'The configuration file is \\fI/etc/quarry/quarry.toml\\fR. Key \\fIb\\fR in section \\fIa\\fR is written as \\fBa.b\\fR, both below and in arguments to \\fB\\-\\-set\\fR.',
    ...configKeys.map(
      (key) => `.TP\n.B ${escape(key)}\n${text(settingOf(key).doc)} Flag \\fB\\-\\-${escape(settingOf(key).flag)}\\fR.`,
    ),
    '.SH EXIT STATUS',
    ...Object.values(exitCodes).map(({ code, doc }) => `.TP\n.B ${code}\n${text(doc)}`),
    '.SH FILES',
    '.TP\n.I /etc/quarry/quarry.toml\nConfiguration file.',
    '.TP\n.I /var/lib/quarry/cluster.key\nThe cluster key, on seeders. Back up this file.',
    ".TP\n.I /var/lib/quarry\nData directory, containing the daemon's keys, cache and control socket.",
    '.SH SEE ALSO',
    '.BR systemctl (1),',
    'and the guides in \\fI/usr/share/doc/quarry\\fR.',
    '',
  ];
}

function commandPage(command: Command): string[] {
  const options = command.options.filter(({ hidden }) => !hidden);
  const [, more = ''] = helpText(command).split('\nExamples:\n');
  return [
    '.SH NAME',
    `${escape(pageName(command))} \\- ${text(command.description())}`,
    '.SH SYNOPSIS',
    `.B ${escape(fullName(command))}`,
    escape(command.usage()),
    ...command.registeredArguments.map(
      (argument) => `.TP\n.I ${escape(argument.name())}\n${text(argument.description)}`,
    ),
    '.SH OPTIONS',
    ...options.map(option),
    ...(command.commands.length === 0 ? [] : ['.SH COMMANDS']),
    ...command.commands.map((sub) => `.TP\n.BR ${escape(pageName(sub))} (1)\n${text(sub.description())}`),
    '.SH EXAMPLES',
    '.nf',
    text(more.trimEnd()),
    '.fi',
    '.SH SEE ALSO',
    '.BR quarry (1)',
    '',
  ];
}

function option({ flags, description }: Option): string {
  return `.TP\n.B ${escape(flags)}\n${text(description)}`;
}

/** Escapes a paragraph for troff, making sure that no line starts with a control character. */
function text(source: string): string {
  return source
    .split('\n')
    .map((line) => escape(line.trim()).replace(/^(?=[.'])/, '\\&'))
    .join('\n');
}

function escape(source: string): string {
  return source
    .replaceAll('\\', '\\e')
    .replaceAll('-', '\\-')
    .replaceAll('’', '\\(cq')
    .replaceAll('“', '\\(lq')
    .replaceAll('”', '\\(rq')
    .replaceAll('…', '...')
    .replaceAll('×', '\\(mu')
    .replaceAll('→', '\\(->')
    .replaceAll('ç', '\\[,c]');
}
