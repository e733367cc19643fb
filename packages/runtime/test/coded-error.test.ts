import { constants } from 'node:os';
import { getSystemErrorName } from 'node:util';
import { describe, expect, test } from 'vitest';
import { CodedError, errorCode, isCodedError } from '../src/coded-error.ts';

class StorageError extends CodedError<'STORAGE_FULL' | 'STORAGE_GONE'> {}

describe('CodedError', () => {
  test("exposes the error's code, details and canRetry flag", () => {
    const error = new StorageError('STORAGE_FULL', 'no space', { details: { bytes: 5 }, canRetry: true });
    expect(error).toMatchObject({ name: 'StorageError', code: 'STORAGE_FULL', details: { bytes: 5 }, canRetry: true });
    expect(error).toBeInstanceOf(Error);
    expect(String(error)).toBe('StorageError: no space');
  });

  test('defaults to empty details, no retry and no cause', () => {
    const error = new StorageError('STORAGE_GONE', 'gone');
    expect(error).toMatchObject({ details: {}, canRetry: false });
    expect('cause' in error).toBe(false);
  });

  test('retains the cause, and serializes up to three cause messages to JSON', () => {
    const causes = [1, 2, 3, 4].reduceRight<Error | undefined>(
      (cause, n) => new Error(`cause ${n}`, cause === undefined ? undefined : { cause }),
      undefined,
    );
    const error = new StorageError('STORAGE_FULL', 'no space', { cause: causes });
    expect(error.cause).toBe(causes);
    expect(JSON.parse(JSON.stringify(error))).toEqual({
      code: 'STORAGE_FULL',
      message: 'no space',
      details: {},
      canRetry: false,
      causes: ['cause 1', 'cause 2', 'cause 3'],
    });
  });

  test('distinguishes a CodedError from other errors and from plain objects with a code', () => {
    expect(isCodedError(new StorageError('STORAGE_FULL', ''))).toBe(true);
    expect(isCodedError(new Error('no space'))).toBe(false);
    expect(isCodedError({ code: 'STORAGE_FULL' })).toBe(false);
  });
});

describe('errorCode', () => {
  test.for([
    [new StorageError('STORAGE_GONE', ''), 'STORAGE_GONE'],
    [Object.assign(new Error('disk'), { code: 'ENOSPC' }), 'ENOSPC'],
    [Object.assign(new Error('number'), { code: 7 }), undefined],
    [new Error('none'), undefined],
    ['ENOSPC', undefined],
    [null, undefined],
    [undefined, undefined],
  ] as const)('maps %s to the error code %s', ([error, code]) => {
    expect(errorCode(error)).toBe(code);
  });
});

test.each(['EDQUOT', 'ESTALE', 'EBADMSG', 'ENOSPC'] as const)(
  'resolves the errno of system error %s to its name',
  (name) => {
    const errno = -constants.errno[name];
    expect(errorCode({ errno, code: getSystemErrorName(errno) })).toBe(name);
  },
);
