export interface CodedErrorOptions {
  /** Ids, offsets, expected and actual values. Never a secret. */
  readonly details?: Readonly<Record<string, unknown>>;
  /** The original error. */
  readonly cause?: unknown;
  /** Whether the same call can succeed later. */
  readonly canRetry?: boolean;
}

/** Base class of all errors of Quarry. Callers check the code, which does not change. People read the message. */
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

  /** For logs and `--json`. Contains the messages of up to three causes. */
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

/** Returns the code of an error of Quarry or of the system (`ENOSPC`). */
export function errorCode(error: unknown): string | undefined {
  if (typeof error !== 'object' || error === null || !('code' in error)) return undefined;
  if (typeof error.code !== 'string') return undefined;
  return ('errno' in error && UNNAMED.get(error.errno)) || error.code;
}

/** Errors of Linux file systems that Node.js reports as unknown. */
const UNNAMED = new Map<unknown, string>([
  [-74, 'EBADMSG'],
  [-116, 'ESTALE'],
  [-117, 'EUCLEAN'],
  [-122, 'EDQUOT'],
]);

/** The message of an error, or the text of another value that was thrown. */
export function messageOf(error: unknown): string {
  const message = String(error instanceof Error ? error.message : error).trimEnd(); // OpenSSL ends with a line break
  // Node.js advises an option of its own for an unknown authority. That cannot help an operator of Quarry.
  return message.replace(/; if the root CA is installed locally[^)]*--use-system-ca/, '');
}

function causesOf(error: Error, depth: number): string[] {
  if (depth === 0 || !(error.cause instanceof Error)) return [];
  return [error.cause.message, ...causesOf(error.cause, depth - 1)];
}

/** The codes of an error and of its causes, outermost first; across the control socket too. */
export function codesOf(error: unknown): string[] {
  const codes: string[] = [];
  for (let cause = error, depth = 0; cause !== undefined && depth < 5; depth += 1) {
    if (isCodedError(cause) && Array.isArray(cause.details.codes)) codes.push(...cause.details.codes.map(String));
    else codes.push(...[errorCode(cause)].filter((code) => code !== undefined));
    cause = cause instanceof Error ? cause.cause : undefined;
  }
  return codes;
}
