//! What the variable `authorizer` asks of the API server.

/// Answers an expression's access checks.
pub trait Authorizer: Sync {
    /// The resource of the request under admission: the value of `authorizer.requestResource`.
    fn request_resource(&self) -> Check;

    /// Decides a check, for the request's user unless the check names a service account.
    fn decide(&self, check: &Check) -> Decision;
}

/// An access check. A part that the expression did not give is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Check {
    /// The namespace and the name of the service account to check instead of the user.
    pub service_account: Option<(String, String)>,
    /// The verb, such as `get`.
    pub verb: String,
    /// The URL's path. Empty if the check is about a resource.
    pub path: String,
    /// The API group.
    pub group: String,
    /// The resource's plural name.
    pub resource: String,
    /// The subresource.
    pub subresource: String,
    /// The namespace.
    pub namespace: String,
    /// The object's name.
    pub name: String,
    /// A field selector, unparsed.
    pub field_selector: String,
    /// A label selector, unparsed.
    pub label_selector: String,
}

/// The result of a [`Check`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// Whether access is granted.
    pub allowed: bool,
    /// Why, for people.
    pub reason: String,
    /// Why no decision was possible. Empty otherwise.
    pub error: String,
}
