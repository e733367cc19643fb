import type { Command, HelpConfiguration } from 'commander';

/** The commands listed by `quarry --help`, in display order. The two commands in each of `pairs` share one line. */
const groups: Readonly<Record<string, readonly string[]>> = {
  'Daemons and setup:': ['seed', 'node', 'join', 'hosts', 'key', 'glance-policy'],
  'Images:': ['images', 'fetch', 'prefetch', 'pin', 'purge', 'gc', 'watch', 'compact'],
  'Diagnostics:': ['status', 'doctor', 'explain', 'shelved', 'scan', 'console'],
  'Administration:': [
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

/** Help text for `--hide-disks`, shared by the node, the standby and the seeder. */
export const HIDE_DISKS_HELP = 'Drop read access to instance disks, as the systemd service does';

/** Lists commands by name only, so that each fits on one line, and capitalizes descriptions. */
export const helpFormat: HelpConfiguration = {
  styleDescriptionText: (text) => text.charAt(0).toUpperCase() + text.slice(1),
  subcommandTerm: (command) => [command.name(), pairs[command.name()] ?? []].flat().join(', '),
  commandUsage: (command) => `${fullName(command)} ${command.usage()}`,
  visibleCommands: ({ parent, commands }) =>
    commands.filter((command) => parent !== null || !Object.values(pairs).includes(command.name())),
};

/** Assigns each command to its help group and sorts the commands into display order. */
export function groupCommands({ commands }: Command): void {
  for (const [title, names] of Object.entries(groups))
    for (const command of commands) if (names.includes(command.name())) command.helpGroup(title);
  const order = Object.values(groups).flat();
  const placeOf = (command: Command): number => order.indexOf(command.name()) + 1 || Infinity;
  (commands as Command[]).sort((a, b) => placeOf(a) - placeOf(b));
}

/** Formats the "Examples" section at the end of a help text. */
export function examples(...commands: readonly string[]): string {
  return `\nExamples:\n${commands.map((command) => `  ${command}`).join('\n')}`;
}

/** Collects the values of a repeatable option. */
export function collect(value: string, earlier: readonly string[] = []): readonly string[] {
  return [...earlier, value];
}

/** Returns the complete `--help` output of a command, wrapped at 100 columns. */
export function helpText(command: Command): string {
  const usual = command.configureOutput();
  let text = '';
  command.configureOutput({ writeOut: (part) => void (text += part), getOutHelpWidth: () => 100 });
  command.outputHelp();
  command.configureOutput(usual);
  return text;
}

/** Returns the command's name including its parents, for example `quarry config show`. */
export function fullName(command: Command): string {
  return command.parent ? `${fullName(command.parent)} ${command.name()}` : command.name();
}

/** Returns the command and all of its subcommands, recursively. */
export function allCommands(command: Command): readonly Command[] {
  return [command, ...command.commands.flatMap(allCommands)];
}
