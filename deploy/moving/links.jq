# Reads a plan of plan.jq, and then a list of all objects of the new cluster. Prints a line for each copied object of
# `$part`: its resource, its namespace, its name, and a patch that restores its owners and its field managers.

def group: .apiVersion | sub("/?[^/]*$"; "");
def id($namespace; $name): "\(.kind).\(group) \($namespace // "default") \($name)";
def id: id(.metadata.namespace; .metadata.name);

.links as $links
| INDEX(.[$part].items[]; id) as $copied
| INDEX(input.items[]; id) as $new
| $links[]
| select($copied[id] and $new[id])
| .metadata.namespace as $namespace
| {
    # An owner has a new uid. The garbage collector would delete an object that named the old one.
    ownerReferences: [.metadata.ownerReferences[]?
      | .uid = ($new[id($namespace; .name)] // $new[id(null; .name)]).metadata.uid | select(.uid)],
    managedFields: [.metadata.managedFields[]? | select(.subresource != "status")],
  } as $metadata
| ($metadata | del(.[] | select(. == []))) as $metadata
| select($metadata != {})
| "\(id) \({$metadata} | tojson)"
