/** Checks options at run time, since plain JavaScript has no types and the node ignores unknown parameters. */
import { IPFSError } from './errors.js'
import { PARAMETERS } from './parameters.js'

const warned = new Set<string>()

/** Refuses a value that was passed in place of an object of options. */
export function asOptions<T>(options: T): T {
  if (typeof options !== 'object' || options === null || Array.isArray(options) || options instanceof AbortSignal) {
    throw new IPFSError('options must be an object with their names, such as { signal }', 'invalid')
  }
  return options
}

export function unknownNames(options: object, known: readonly string[]): string[] {
  const given = Object.entries(asOptions(options)).filter(([, value]) => value !== undefined)
  return given.map(([name]) => name).filter((name) => !known.includes(name))
}

/** Returns the options, and warns once of each unknown one. It is no error, because calls may share one object. */
export function checked<T extends object>(options: T, known: readonly string[] = ['signal']): T {
  for (const name of unknownNames(options, known)) {
    const warning = `ipfs-kit-sdk: unknown option \`${name}\`; this call takes ${known.join(', ')}`
    if (!warned.has(warning)) console.warn(warning)
    warned.add(warning)
  }
  return options
}

/** As `checked`, for a call that passes its options to a route. */
export function checkedFor<T extends object>(route: keyof typeof PARAMETERS, options: T, ...others: string[]): T {
  return checked(options, ['signal', ...others, ...PARAMETERS[route]])
}
