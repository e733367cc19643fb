import type { Command, HelpConfiguration } from 'commander';

/** All commands that `quarry --help` lists, in its order. The second of a pair is listed with the first. */
const groups: Readonly<Record<string, readonly string[]>> = {
  'Run:': ['seed', 'node', 'join', 'hosts', 'key'],
  'Images:': ['images', 'fetch', 'prefetch', 'pin', 'purge', 'gc', 'watch', 'compact'],
  'Understand:': ['status', 'doctor', 'explain', 'shelved', 'scan', 'console'],
  'Operate:': [
    'config',
    'limits',
    'pause',
    'resume',
    'drain',
    'undrain',
    'ban',
    'audit',
    'dependents',
    'remove-images',
  ],
  'Started by systemd:': ['standby', 'writer', 'fuse', 'base-directory'],
};
const pairs: Readonly<Record<string, string>> = { pause: 'resume', drain: 'undrain' };

/** The node and the standby both have `--hide-disks`. */
export const HIDE_DISKS_HELP = 'Give up the right to read the disks of instances, as the service does';

/** Lists commands by name only, so that each fits on a line. Descriptions begin with a capital letter. */
export const helpFormat: HelpConfiguration = {
  styleDescriptionText: (text) => text.charAt(0).toUpperCase() + text.slice(1),
  subcommandTerm: (command) => [command.name(), pairs[command.name()] ?? []].flat().join(', '),
  commandUsage: (command) => `${fullName(command)} ${command.usage()}`,
  visibleCommands: ({ parent, commands }) =>
    commands.filter((command) => parent !== null || !Object.values(pairs).includes(command.name())),
};

/** Sorts the commands of `program` into their groups. */
export function groupCommands({ commands }: Command): void {
  for (const [title, names] of Object.entries(groups))
    for (const command of commands) if (names.includes(command.name())) command.helpGroup(title);
  const order = Object.values(groups).flat();
  const placeOf = (command: Command): number => order.indexOf(command.name()) + 1 || Infinity;
  (commands as Command[]).sort((a, b) => placeOf(a) - placeOf(b));
}

/** The end of a help text. */
export function examples(...commands: readonly string[]): string {
  return `\nExamples:\n${commands.map((command) => `  ${command}`).join('\n')}`;
}

/** Parses an option that can be repeated. */
export function collect(value: string, earlier: readonly string[] = []): readonly string[] {
  return [...earlier, value];
}

/** Everything that `--help` prints, wrapped at 100 columns. */
export function helpText(command: Command): string {
  const usual = command.configureOutput();
  let text = '';
  command.configureOutput({ writeOut: (part) => void (text += part), getOutHelpWidth: () => 100 });
  command.outputHelp();
  command.configureOutput(usual);
  return text;
}

/** For example `quarry config show`. */
export function fullName(command: Command): string {
  return command.parent ? `${fullName(command.parent)} ${command.name()}` : command.name();
}

/** The command and everything below it. */
export function allCommands(command: Command): readonly Command[] {
  return [command, ...command.commands.flatMap(allCommands)];
}
