/** A simple command in a shell script. Its words still include their quotes. */
export interface ShellCommand {
  readonly words: readonly { readonly text: string; readonly line: number }[];
  /** `&&` or `||`, if the command depends on the previous one. */
  readonly operator: string | undefined;
}

/**
 * Matches a single-quoted password that contains an unescaped apostrophe. A shell would reject it, but it occurs in
 * some files.
 */
const WITH_APOSTROPHE = /(?<==)'[^'\n]*'[^'\n]*(?<!\\)'(?=\s*\n|\s*$)/;
const QUOTED = /\\[\s\S]|'[^']*'|"(?:\\[\s\S]|[^"\\])*"/;
/** Matches one argument or assignment. Quoted text can span multiple lines. */
const WORD = new RegExp(`(?:${WITH_APOSTROPHE.source}|${QUOTED.source}|(?!&&|[|][|])[^ \\t\\n;'"\\\\])+`);
const COMMENT_OR_HERE_DOCUMENT = /#[^\n]*|<<-? *['"]?(?<tag>\w+)[\s\S]*?\n\t*\k<tag>(?=\n|$)/;
const TOKEN = new RegExp(
  `${COMMENT_OR_HERE_DOCUMENT.source}|(?<end>[\\n;]|&&|[|][|])|\\\\\\n|(?<word>${WORD.source})|[ \\t]+|.`,
  'gy',
);

/** Splits a shell script into simple commands. Line numbers start at 1. */
export function splitCommands(script: string): ShellCommand[] {
  const commands: ShellCommand[] = [];
  let words: ShellCommand['words'][number][] = [];
  let operator: string | undefined;
  let line = 1;
  for (const { 0: token, groups = {} } of `${script.replaceAll(/\r\n?/g, '\n')}\n`.matchAll(TOKEN)) {
    const { end, word } = groups;
    if (word !== undefined) words.push({ text: word, line });
    if (end !== undefined && words.length > 0) {
      commands.push({ words, operator });
      words = [];
      operator = end === '&&' || end === '||' ? end : undefined;
    }
    line += token.split('\n').length - 1;
  }
  return commands;
}
