import { splitCommands, type ShellCommand } from './split-commands.ts';

/** A variable in an openrc file. `value` is undefined if evaluating it would require a real shell. */
export interface OpenrcVariable {
  readonly value: string | undefined;
  /** One-based line number of the assignment. */
  readonly line: number;
}

type Variables = Map<string, OpenrcVariable>;
type Words = ShellCommand['words'];
/** A three-valued boolean, which is undefined if only a real shell could determine the result. */
type Truth = boolean | undefined;

interface Shell {
  readonly variables: Variables;
  readonly readSourced: (path: string) => string | undefined;
  sourcedFiles: number;
}

/** A conditional, loop or function body. `isTaken` records whether an earlier branch of the conditional has run. */
interface Block {
  runs: Truth;
  isTaken: Truth;
}

/** Limits recursion, because a file can source itself. */
const MAX_SOURCED_FILES = 16;
/** Matches a single-quoted password that contains an unescaped apostrophe. */
const APOSTROPHE = /^'([^'\n]*'[^'\n]*)(?<!\\)'$/;
const PART = /\\([\s\S])|'([^']*)'|"((?:\\[\s\S]|[^"\\])*)"|([^\\'"]+)|[\s\S]/g;
const DECLARATION = /^(export|declare|typeset|readonly|set)$/;
const KEYWORD = /^(if|then|elif|else|fi|case|esac|for|while|until|do|done|function|\w+[(][)]\{?|[{}()])$/;
/** Keywords that open a block for which the parser cannot tell whether its commands run. */
const BLOCK_START = /^(case|for|while|until|\w+[(][)]\{|[{(])$/;
const BLOCK_END = /^(fi|esac|done|[})])$/;
const ASSIGNMENT = /^(["']?)([A-Za-z_]\w*)([+]?)=([\s\S]*)$/;
const SUBSTITUTION = /^\w+=.*([$][({]|`)/;

const not = (truth: Truth): Truth => (truth === undefined ? undefined : !truth);
const and = (...truths: Truth[]): Truth => (truths.includes(false) ? false : truths.every(Boolean) || undefined);
const or = (...truths: Truth[]): Truth => not(and(...truths.map(not)));

/**
 * Parses the variables in an openrc file, as written by Horizon, Kolla and DevStack. The file is a shell script, but it
 * is never executed. The parser supports quotes, escapes, comments, references to earlier variables, default values,
 * `unset`, `source`, and conditions that test whether a variable is empty. All other commands are ignored.
 * `readSourced` returns the contents of a sourced file, or undefined if the file does not exist.
 */
export function parseOpenrc(
  text: string,
  readSourced: Shell['readSourced'] = () => undefined,
): ReadonlyMap<string, OpenrcVariable> {
  const shell: Shell = { variables: new Map(), readSourced, sourcedFiles: 0 };
  runScript(splitCommands(text), shell, true);
  return shell.variables;
}

/** Describes the first line that looks like an assignment, but that leaves its variable empty because of a space. */
export function describeSpacedAssignment(
  text: string,
  variables: ReadonlyMap<string, OpenrcVariable>,
): string | undefined {
  for (const [index, line] of text.split('\n').entries()) {
    const [, name] = /^(?:export\s+)?(OS_\w+)(?:\s+=|=[^\s'"]*\s+[^\s#])/.exec(line.trim()) ?? [];
    if (name !== undefined && !variables.get(name)?.value)
      return `Write line ${index + 1} as ${name}='value', with no spaces outside the quotes`;
  }
  return undefined;
}

function runScript(commands: Iterable<ShellCommand>, shell: Shell, scriptRuns: Truth): void {
  const blocks: Block[] = [];
  let hasSucceeded: Truth;
  for (const command of commands) {
    const words = followKeywords(command.words, blocks, hasSucceeded);
    const isReached = { '&&': hasSucceeded, '||': not(hasSucceeded), '': true }[command.operator ?? ''];
    const runs = and(scriptRuns, isReached, ...blocks.map((block) => block.runs));
    if (runs !== false) runScript(sourcedCommands(words, shell), shell, runs);
    const result = runs === false ? undefined : runCommand(words, shell.variables, runs === true);
    if (command.operator === undefined) hasSucceeded = result;
    else hasSucceeded = (command.operator === '&&' ? and : or)(hasSucceeded, result);
  }
}

/**
 * Returns the commands in the file that a `source` command refers to. Each is given the line number of the `source`
 * command.
 */
function sourcedCommands([program, argument]: Words, shell: Shell): ShellCommand[] {
  if (!program || !argument || !/^(source|[.])$/.test(program.text)) return [];
  shell.sourcedFiles += 1;
  const path = shell.sourcedFiles > MAX_SOURCED_FILES ? undefined : valueOf(argument.text, shell.variables);
  const text = (path && shell.readSourced(path)) ?? '';
  return Array.from(splitCommands(text), (command) => ({
    ...command,
    words: command.words.map((word) => ({ ...word, line: program.line })),
  }));
}

/** Processes leading shell keywords, opening and closing `blocks`, and returns the remaining words. */
function followKeywords(words: Words, blocks: Block[], hasSucceeded: Truth): Words {
  const [first, ...rest] = words;
  if (!first || !KEYWORD.test(first.text)) return words;
  const { text } = first;
  const block = blocks.at(-1);
  if (text === 'if') blocks.push({ runs: true, isTaken: false });
  else if (BLOCK_START.test(text)) blocks.push({ runs: undefined, isTaken: undefined });
  else if (BLOCK_END.test(text)) blocks.pop();
  else if (block && text === 'then') block.runs = and(block.runs, hasSucceeded);
  else if (block && (text === 'else' || text === 'elif')) {
    block.isTaken = or(block.isTaken, block.runs);
    block.runs = not(block.isTaken);
  }
  return followKeywords(text === 'function' ? rest.slice(1) : rest, blocks, hasSucceeded);
}

/**
 * Evaluates a command and returns whether it succeeds. If it is uncertain whether the command runs, any variable that
 * it would change becomes unknown.
 */
function runCommand(words: Words, variables: Variables, isCertain: boolean): Truth {
  const [program = '', ...args] = words.map(({ text }) => text);
  if (/^(\[\[?|test)$/.test(program)) return testEmptiness(args, variables);
  if (program === 'unset') {
    for (const name of isCertain ? args : []) variables.delete(name);
    return true;
  }
  // Assignments that prefix another command apply only to that command. An assignment from a command substitution can
  // also span several words, so it is detected separately.
  const assigns = words.every(({ text }) => ASSIGNMENT.test(text)) || SUBSTITUTION.test(program);
  if (!assigns && !DECLARATION.test(program)) return undefined;
  for (const { text, line } of words) {
    const [, quote, name, plus, raw] = ASSIGNMENT.exec(text) ?? [];
    if (name === undefined) continue;
    const value = valueOf(`${plus ? `\${${name}-}` : ''}${quote}${raw}`, variables);
    const isAmbiguous = !isCertain && variables.has(name) && variables.get(name)?.value !== value;
    variables.set(name, { value: isAmbiguous ? undefined : value, line });
  }
  return true;
}

function testEmptiness(args: readonly string[], variables: Variables): Truth {
  const [flag, word, more] = args.filter((text) => !/^\]\]?$/.test(text));
  const value = word === undefined || more !== undefined ? undefined : valueOf(word, variables);
  if (value === undefined) return undefined;
  return { '-z': value === '', '-n': value !== '' }[flag ?? ''];
}

/**
 * Expands a word the way a shell would. Returns undefined if the result depends on a command or an unknown variable.
 */
function valueOf(raw: string, known: ReadonlyMap<string, OpenrcVariable>): string | undefined {
  const withApostrophe = APOSTROPHE.exec(raw);
  if (withApostrophe) return withApostrophe[1];
  let isKnown = true;
  const expanded = (text: string): string =>
    text.replace(
      /\$(?:\{(\w+)(?:(:?)-([^}$]*))?\}|(\w+))|\$(?=[-({[$!#?*@])|`/g,
      (_, braced?: string, colon?: string, otherwise?: string, plain?: string) => {
        const variable = known.get(braced ?? plain ?? '');
        const isSet = variable !== undefined && !(colon && variable.value === '');
        const value = isSet ? variable.value : otherwise;
        if (value === undefined) isKnown = false;
        return value ?? '';
      },
    );
  const value = raw.replace(
    PART,
    (part: string, escaped?: string, literal?: string, quoted?: string, bare?: string) => {
      if (escaped !== undefined) return escaped === '\n' ? '' : escaped;
      if (literal !== undefined) return literal;
      // Bash's $'...' quoting has its own escape sequences, which are not supported.
      if (bare?.endsWith('$') && /\$['"]/.test(raw)) isKnown = false;
      if (bare !== undefined) return expanded(bare);
      if (quoted === undefined) return part;
      // In double quotes, a backslash escapes only these characters.
      return quoted
        .split(/(\\[$`"\\\n])/)
        .map((piece, i) => (i % 2 === 0 ? expanded(piece) : piece.slice(1).replace('\n', '')))
        .join('');
    },
  );
  return isKnown ? value : undefined;
}
