export interface CodedErrorOptions {
  /** Context such as IDs, offsets, and expected and actual values. Must never contain secrets. */
  readonly details?: Readonly<Record<string, unknown>>;
  /** The underlying error. */
  readonly cause?: unknown;
  /** Whether retrying the same call later can succeed. */
  readonly canRetry?: boolean;
}

/**
 * Base class for all Quarry errors. Callers should check the stable `code`, because the message is meant for people.
 */
export class CodedError<Code extends string = string> extends Error {
  readonly code: Code;
  readonly details: Readonly<Record<string, unknown>>;
  readonly canRetry: boolean;

  constructor(code: Code, message: string, options: CodedErrorOptions = {}) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause });
    this.name = new.target.name;
    this.code = code;
    this.details = options.details ?? {};
    this.canRetry = options.canRetry ?? false;
  }

  /** Serializes the error for logs and `--json` output, including the messages of up to three causes. */
  toJSON(): Record<string, unknown> {
    return {
      code: this.code,
      message: this.message,
      details: this.details,
      canRetry: this.canRetry,
      causes: causesOf(this, 3),
    };
  }
}

export function isCodedError(error: unknown): error is CodedError {
  return error instanceof CodedError;
}

/** Returns the code of a Quarry error or of a system error such as `ENOSPC`. */
export function errorCode(error: unknown): string | undefined {
  if (typeof error !== 'object' || error === null || !('code' in error)) return undefined;
  if (typeof error.code !== 'string') return undefined;
  return ('errno' in error && UNNAMED.get(error.errno)) || error.code;
}

/** Linux file system errors that Node.js reports as unknown. */
const UNNAMED = new Map<unknown, string>([
  [-74, 'EBADMSG'],
  [-116, 'ESTALE'],
  [-117, 'EUCLEAN'],
  [-122, 'EDQUOT'],
]);

/** Returns an error's message, or the string form of any other thrown value. */
export function messageOf(error: unknown): string {
  const message = String(error instanceof Error ? error.message : error).trimEnd(); // OpenSSL appends a newline
  // For an unknown CA, Node.js suggests one of its own command-line options, which does not help Quarry operators.
  return message.replace(/; if the root CA is installed locally[^)]*--use-system-ca/, '');
}

function causesOf(error: Error, depth: number): string[] {
  if (depth === 0 || !(error.cause instanceof Error)) return [];
  return [error.cause.message, ...causesOf(error.cause, depth - 1)];
}

/** Returns the codes of an error and its causes, outermost first, including codes received over the control socket. */
export function codesOf(error: unknown): string[] {
  const codes: string[] = [];
  for (let cause = error, depth = 0; cause !== undefined && depth < 5; depth += 1) {
    if (isCodedError(cause) && Array.isArray(cause.details.codes)) codes.push(...cause.details.codes.map(String));
    else codes.push(...[errorCode(cause)].filter((code) => code !== undefined));
    cause = cause instanceof Error ? cause.cause : undefined;
  }
  return codes;
}
