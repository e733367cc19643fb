// Project style rules that oxlint does not provide. `.oxlintrc.json` loads them as the `quarry` plugin.
import type { RuleTester } from 'oxlint/plugins-dev';

type Rule = Extract<Parameters<RuleTester['run']>[1], { create: unknown }>;
type Context = Parameters<NonNullable<Rule['create']>>[0];
type Visitor = ReturnType<NonNullable<Rule['create']>>;
type NodeOf<Type extends keyof Visitor> = Parameters<NonNullable<Visitor[Type]>>[0];
type Expression = NodeOf<'ExpressionStatement'>['expression'];
type Pattern = NodeOf<'VariableDeclarator'>['id'] | NodeOf<'AssignmentExpression'>['left'];
type Body = NodeOf<'ArrowFunctionExpression'>['body'];

function withoutCast(value: Expression): Expression {
  return value.type === 'TSAsExpression' ? withoutCast(value.expression) : value;
}

/** Disallows `[a, b] = [x, y]` and `a = b = x`. Swaps and destructuring of an array with a spread are allowed. */
const oneAssignment: Rule = {
  create(context) {
    const textOf = (node: Pattern | Expression): string => context.sourceCode.getText(node);
    const check = (left: Pattern, right: Expression): void => {
      const value = withoutCast(right);
      if (left.type !== 'ArrayPattern' || value.type !== 'ArrayExpression') return;
      const values: string[] = [];
      for (const element of value.elements) {
        if (element?.type === 'SpreadElement') return;
        if (element) values.push(textOf(withoutCast(element)));
      }
      const isSwap = textOf(left) === `[${values.toReversed().join(', ')}]`;
      if (!isSwap) context.report({ node: left, message: 'Assign each variable in a separate statement.' });
    };
    return {
      VariableDeclarator({ id, init }) {
        if (init) check(id, init);
      },
      AssignmentExpression({ left, right }) {
        check(left, right);
        if (right.type === 'AssignmentExpression' && right.operator === '=')
          context.report({ node: left, message: 'Assign each variable in a separate statement.' });
      },
    };
  },
};

function isConstant(expression: Expression): boolean {
  const value = withoutCast(expression);
  if (value.type === 'UnaryExpression') return isConstant(value.argument);
  if (value.type === 'ArrayExpression') return value.elements.length === 0;
  if (value.type === 'ObjectExpression') return value.properties.length === 0;
  return value.type === 'Literal' || value.type === 'Identifier';
}

/** Returns whether an error handler does no work: at most, it returns a constant or an existing variable. */
function doesNothing(body: Body): boolean {
  if (body.type !== 'BlockStatement') return isConstant(body);
  return body.body.every((statement) => {
    if (statement.type === 'ReturnStatement') return statement.argument === null || isConstant(statement.argument);
    return statement.type === 'ContinueStatement' || statement.type === 'BreakStatement';
  });
}

/** Returns whether there is a `//` comment within the given lines, or on its own line directly above them. */
function hasComment({ sourceCode }: Context, firstLine: number, lastLine: number): boolean {
  if (sourceCode.lines[firstLine - 2]?.trimStart().startsWith('//')) return true;
  return sourceCode
    .getAllComments()
    .some(({ type, loc }) => type === 'Line' && loc.start.line >= firstLine && loc.start.line <= lastLine);
}

/** Returns the error handler argument of a `.catch()`, `.then()` or `.on('error')` call. */
function errorHandlerOf({ callee, arguments: [first, second] }: NodeOf<'CallExpression'>): typeof first {
  if (callee.type !== 'MemberExpression' || callee.property.type !== 'Identifier') return undefined;
  const { name } = callee.property;
  if (name === 'catch') return first;
  const isListener = (name === 'on' || name === 'once') && first?.type === 'Literal' && first.value === 'error';
  return name === 'then' || isListener ? second : undefined;
}

/** Disallows handlers that swallow an error, unless a comment or the handler's name explains why. */
const noSilentError: Rule = {
  create(context) {
    const message = 'Handle, log or rethrow this error. If it is safe to ignore, explain why in a comment.';
    return {
      CatchClause(node) {
        const { start, end } = node.loc;
        if (doesNothing(node.body) && !hasComment(context, start.line, end.line)) context.report({ node, message });
      },
      CallExpression(call) {
        const node = errorHandlerOf(call);
        if (node === undefined) return;
        const isNoop = node.type === 'Identifier' && /^(noop|ignore|nothing)$/i.test(node.name);
        const isEmpty = node.type === 'ArrowFunctionExpression' && node.params.length === 0 && doesNothing(node.body);
        if ((isNoop || isEmpty) && !hasComment(context, call.loc.start.line, call.loc.end.line))
          context.report({ node, message });
      },
    };
  },
};

/** Disallows conditionals disguised as expressions: `void (a && act())` and `set[a ? 'add' : 'delete'](item)`. */
const noHiddenIf: Rule = {
  create(context) {
    const message = 'Use an if statement.';
    return {
      UnaryExpression(node) {
        if (node.operator === 'void' && node.argument.type === 'LogicalExpression') context.report({ node, message });
      },
      CallExpression({ callee: node }) {
        if (node.type === 'MemberExpression' && node.property.type === 'ConditionalExpression')
          context.report({ node, message });
      },
    };
  },
};

/**
 * Disallows statements embedded in other constructs: `(act(), value)`, `(count += 1) > max` and `for (const end = ...;
 * ...; ...)`.
 */
const noHiddenStatement: Rule = {
  create(context) {
    const message = 'Move this into a separate statement.';
    return {
      SequenceExpression(node) {
        if (node.parent.type !== 'ForStatement') context.report({ node, message });
      },
      AssignmentExpression(node) {
        if (node.parent.type === 'BinaryExpression') context.report({ node, message });
      },
      ForStatement({ init: node }) {
        if (node?.type === 'VariableDeclaration' && node.kind === 'const') context.report({ node, message });
      },
    };
  },
};

/**
 * Disallows `(endMs ?? Infinity) < nowMs` and `file?.isOpen !== false`, which leave the reader to work out what happens
 * when the value is undefined.
 */
const noHiddenCase: Rule = {
  create(context) {
    const message = 'Check for undefined explicitly, or assign this value to a named variable.';
    const hasInfiniteDefault = (value: NodeOf<'BinaryExpression'>['left']): boolean =>
      value.type === 'LogicalExpression' && /^-?Infinity$/.test(context.sourceCode.getText(value.right));
    return {
      BinaryExpression(node) {
        const { left, operator, right } = node;
        const isOrdering = /^[<>]=?$/.test(operator) && [left, right].some(hasInfiniteDefault);
        const isNotFalse = operator === '!==' && right.type === 'Literal' && right.value === false;
        if (isOrdering || (isNotFalse && left.type === 'ChainExpression')) context.report({ node, message });
      },
    };
  },
};

/** Disallows doc comments that start with a pronoun, because editors display them without the surrounding code. */
const namedSubject: Rule = {
  create(context) {
    const message = 'Start the doc comment with its subject instead of a pronoun.';
    return {
      Program() {
        for (const { type, value, loc } of context.sourceCode.getAllComments())
          if (type === 'Block' && /^\*[\s*]+(It|Its|They|Their|That|These|Those) /.test(value))
            context.report({ loc, message });
      },
    };
  },
};

export default {
  meta: { name: 'quarry' },
  rules: {
    'one-assignment': oneAssignment,
    'no-silent-error': noSilentError,
    'no-hidden-if': noHiddenIf,
    'no-hidden-statement': noHiddenStatement,
    'no-hidden-case': noHiddenCase,
    'named-subject': namedSubject,
  },
};
