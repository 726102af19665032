// describe_js.mjs FOLDER: prints the public types of the JavaScript client in FOLDER, for compare.py.
// Assignability would not do: TypeScript lets an optional key vanish, and compares the parameters of methods both ways.
import { createRequire } from 'node:module'
import { join } from 'node:path'

const ts = createRequire(new URL('../../../sdk/js/', import.meta.url))('typescript')
const { ObjectFlags, SymbolFlags, TypeFlags } = ts

const folder = process.argv[2]
const entry = join(folder, 'src/index.ts')
const { config } = ts.readConfigFile(join(folder, 'tsconfig.json'), ts.sys.readFile)
const program = ts.createProgram([entry], ts.parseJsonConfigFileContent(config, ts.sys, folder).options)
const checker = program.getTypeChecker()

const OPPOSITE = { takes: 'gives', gives: 'takes' }
const described = {}

const isBuiltIn = (symbol) => symbol?.declarations?.some((node) => program.isSourceFileDefaultLibrary(node.getSourceFile()))
const isPublic = (symbol) =>
  !isBuiltIn(symbol) &&
  !symbol.name.startsWith('#') &&
  !symbol.declarations?.some((node) => ts.getCombinedModifierFlags(node) & ts.ModifierFlags.Private)

/** Whether a type is described by its keys, unlike `string` or `Promise`. */
const hasOwnKeys = (type) =>
  type.isIntersection() ||
  (type.flags & TypeFlags.Object &&
    !checker.isTupleType(type) &&
    (type.objectFlags & ObjectFlags.Mapped || !isBuiltIn(type.symbol)))

function nameOf(type, direction) {
  if (type.flags & (TypeFlags.Any | TypeFlags.Unknown)) return 'any'
  // The calls of `Api` take their types from `Routes`, which is described by itself.
  if (type.flags & TypeFlags.InstantiableNonPrimitive) return 'generic'
  if (hasOwnKeys(type)) return 'object'
  if (type.flags & TypeFlags.Object) return type.symbol?.name ?? 'Array'
  // Replies may have new states and kinds.
  return checker.typeToString(direction === 'gives' ? checker.getBaseTypeOfLiteralType(type) : type)
}

/** `direction` is `takes` or `gives`; without it, only names are recorded. `above` ends recursive types. */
function describe(path, type, direction, above = []) {
  const facts = (described[path] ??= {})
  const variants = type.isUnion() ? type.types : [type]
  if (direction) (facts[direction] ??= []).push(...variants.map((variant) => nameOf(variant, direction)))

  for (const variant of variants.filter((variant) => !above.includes(variant))) {
    if (variant.isStringLiteral()) {
      described[`${path} '${variant.value}'`] = {}
    } else if (hasOwnKeys(variant)) {
      describeObject(path, variant, direction, [...above, variant])
    } else if (variant.objectFlags & ObjectFlags.Reference) {
      const [item] = checker.getTypeArguments(variant)
      if (item) describe(`${path}<>`, item, direction, [...above, variant])
    }
  }

  if (direction !== 'takes') return
  const [first = [], ...others] = variants.filter(hasOwnKeys).map(requiredKeys)
  for (const key of first.filter((key) => others.every((keys) => keys.includes(key)))) {
    described[`${path}.${key}`] = { ...described[`${path}.${key}`], required_by: path }
  }
}

function requiredKeys(type) {
  return type
    .getProperties()
    .filter((key) => isPublic(key) && !(key.flags & SymbolFlags.Optional))
    .map((key) => key.name)
}

function describeObject(path, type, direction, above) {
  for (const key of type.getProperties().filter((key) => isPublic(key) && key.name !== 'prototype')) {
    describe(`${path}.${key.name}`, checker.getTypeOfSymbol(key), direction, above)
  }
  for (const index of checker.getIndexInfosOfType(type)) describe(`${path}.*`, index.type, direction, above)

  for (const signature of [...type.getCallSignatures(), ...type.getConstructSignatures()]) {
    describe(`${path}()`, signature.getReturnType(), direction, above)
    for (const [position, parameter] of signature.parameters.entries()) {
      const place = `${path}(${position})`
      const node = parameter.valueDeclaration
      const isOptional = node.dotDotDotToken || checker.isOptionalParameter(node)
      describe(place, checker.getTypeOfSymbol(parameter), OPPOSITE[direction], above)
      if (direction !== 'gives') continue
      if (isOptional) described[place].takes.push('undefined')
      else described[place].required_by = path
    }
  }
}

function describeRoutes(routes) {
  for (const route of routes.getProperties()) {
    for (const part of checker.getTypeOfSymbol(route).getProperties()) {
      const path = `${route.name} ${part.name}`
      const type = checker.getTypeOfSymbol(part)
      // A request without parameters is `unknown`, and may get optional ones.
      if (type.flags & TypeFlags.Unknown) described[path] = {}
      else describe(path, type, part.name === 'request' ? 'takes' : 'gives')
    }
  }
}

for (const exported of checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(entry)))) {
  const symbol = exported.flags & SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported
  if (symbol.flags & SymbolFlags.Value) {
    describe(exported.name, checker.getTypeOfSymbol(symbol), 'gives')
  } else if (exported.name === 'Routes') {
    describeRoutes(checker.getDeclaredTypeOfSymbol(symbol))
  } else {
    // Its keys get their directions from the calls and routes that use it.
    describe(exported.name, checker.getDeclaredTypeOfSymbol(symbol))
  }
}
console.log(JSON.stringify(described, null, 1))
