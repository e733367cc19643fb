/** linux: interfaces of Linux that Node lacks. They load their native part with the first call. */
export {};
