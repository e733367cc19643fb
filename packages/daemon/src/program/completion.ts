import type { Command } from 'commander';
import { allCommands, fullName } from '../cli/command-help.ts';

/** Generators for the shell completion scripts, which the distribution packages install. */
export const completionScripts: Readonly<Record<string, (program: Command) => string>> = {
  bash: bashScript,
  zsh: zshScript,
  fish: fishScript,
};

function optionsOf(command: Command): Command['options'] {
  return command.options.filter(({ hidden, long }) => !hidden && typeof long === 'string');
}

/** Builds two shell `case` lists: one identifies the command typed so far, and the other lists what can follow it. */
function caseLists(program: Command): { readonly names: string; readonly words: string } {
  const commands = allCommands(program);
  const wordsOf = (command: Command): string =>
    [
      ...commands.filter(({ parent }) => parent === command).map((next) => next.name()),
      ...optionsOf(command).map(({ long }) => long),
      '--help',
    ].join(' ');
  return {
    names: commands
      .slice(1)
      .map((command) => `'${fullName(command)}'`)
      .join(' | '),
    words: commands.map((command) => `    '${fullName(command)}') words='${wordsOf(command)}' ;;`).join('\n'),
  };
}

function bashScript(program: Command): string {
  const { names, words } = caseLists(program);
  return `# Bash completion for quarry.
_quarry() {
  local word words command=quarry
  for word in "\${COMP_WORDS[@]:1:COMP_CWORD-1}"; do
    case "$command $word" in
      ${names}) command="$command $word" ;;
    esac
  done
  case "$command" in
${words}
  esac
  mapfile -t COMPREPLY < <(compgen -W "$words" -- "\${COMP_WORDS[COMP_CWORD]}")
}
complete -o default -F _quarry quarry
`;
}

function zshScript(program: Command): string {
  const { names, words } = caseLists(program);
  return `#compdef quarry
# Zsh completion for quarry.
_quarry() {
  local word typed=("\${(@)words[2,CURRENT-1]}") command=quarry
  local words
  for word in $typed; do
    case "$command $word" in
      ${names}) command="$command $word" ;;
    esac
  done
  case "$command" in
${words}
  esac
  compadd -- \${=words}
  [[ $command == quarry || $PREFIX == -* ]] || _files
}
if [[ $funcstack[1] == _quarry ]]; then _quarry; else compdef _quarry quarry; fi
`;
}

function fishScript(program: Command): string {
  const quoted = (text: string): string => `'${text.replaceAll(/['\\\\]/g, '\\\\$&')}'`;
  const condition = (command: Command): string =>
    command === program
      ? '__fish_use_subcommand'
      : fullName(command)
          .split(' ')
          .slice(1)
          .map((name) => `__fish_seen_subcommand_from ${name}`)
          .join('; and ');
  const lines = allCommands(program).flatMap((command) => [
    ...(command.parent
      ? [`-f -n ${quoted(condition(command.parent))} -a ${command.name()} -d ${quoted(command.description())}`]
      : []),
    ...optionsOf(command).map(
      ({ long = '', required, description }) =>
        `-n ${quoted(condition(command))} -l ${long.slice(2)}${required ? ' -r' : ''} -d ${quoted(description)}`,
    ),
  ]);
  return `# Fish completion for quarry.\n${lines.map((line) => `complete -c quarry ${line}`).join('\n')}\n`;
}
