//! The certificates of all roles, and their layout in a Secret. Pure.

use thermocline_security::{
    ACCESS_FILE, AccessPolicy, Bundle, BundleError, CA_FILE, CERTIFICATE_FILE, Certificates, Files, Identity, KEY_FILE,
    MemberRole,
};

/// The certificate of each role. All trust the same CAs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Keyring {
    operator: Certificates,
    active: Certificates,
    edge: Certificates,
    validator: Certificates,
}

impl Keyring {
    pub(super) fn try_new<E>(mut of: impl FnMut(MemberRole) -> Result<Certificates, E>) -> Result<Self, E> {
        Ok(Self {
            operator: of(MemberRole::Operator)?,
            active: of(MemberRole::Active)?,
            edge: of(MemberRole::Edge)?,
            validator: of(MemberRole::Validator)?,
        })
    }

    pub(super) fn new(mut of: impl FnMut(MemberRole) -> Certificates) -> Self {
        let Ok(keyring) = Self::try_new(|role| Ok::<_, std::convert::Infallible>(of(role)));
        keyring
    }

    /// One certificate for all roles.
    pub(super) fn shared(certificates: &Certificates) -> Self {
        Self::new(|_| certificates.clone())
    }

    pub(super) const fn of(&self, role: MemberRole) -> &Certificates {
        match role {
            MemberRole::Operator => &self.operator,
            MemberRole::Active => &self.active,
            MemberRole::Edge => &self.edge,
            MemberRole::Validator => &self.validator,
        }
    }

    /// The trusted CA certificates.
    pub(super) fn ca(&self) -> &str {
        &self.operator.ca
    }

    pub(super) fn trusting(&self, ca: &str) -> Self {
        Self::new(|role| self.of(role).trusting(ca))
    }

    /// Also trusts the CAs of `other`.
    pub(super) fn also_trusting(&self, other: &Certificates) -> Self {
        let is_new = |new: &&str| self.operator.authorities().all(|old| old != *new);
        match Vec::from_iter(other.authorities().filter(is_new)).as_slice() {
            [] => self.trusting(self.ca()),
            added => self.trusting(&format!("{}\n{}\n", self.ca().trim_end(), added.join("\n"))),
        }
    }

    /// Whether the certificate of a role names that role.
    pub(super) fn has_role(&self, role: MemberRole, member_name: &str) -> bool {
        self.of(role).identity(member_name) == Some(Identity::Role(role))
    }

    pub(super) fn has_all_roles(&self, member_name: &str) -> bool {
        MemberRole::ALL.into_iter().all(|role| self.has_role(role, member_name))
    }

    /// `ca.crt`, and `ROLE.crt` and `ROLE.key` of each role.
    pub(super) fn to_files(&self) -> Files {
        let pair = |role| [(format!("{role}.crt"), &self.of(role).chain), (format!("{role}.key"), &self.of(role).key)];
        let files = MemberRole::ALL.into_iter().flat_map(pair).chain([(CA_FILE.to_owned(), &self.operator.ca)]);
        files.map(|(name, text)| (name, text.clone().into_bytes())).collect()
    }

    pub(super) fn from_files(files: &Files) -> Result<Self, BundleError> {
        Self::try_new(|role| {
            let names = [
                (CA_FILE, CA_FILE.to_owned()),
                (CERTIFICATE_FILE, format!("{role}.crt")),
                (KEY_FILE, format!("{role}.key")),
            ];
            let own = names.into_iter().filter_map(|(to, from)| Some((to.to_owned(), files.get(&from)?.clone())));
            Certificates::from_files(&own.collect())
        })
    }
}

/// The bundles of all roles, which have one policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Bundles {
    pub(super) keyring: Keyring,
    pub(super) policy: AccessPolicy,
}

impl Bundles {
    /// Takes over the one bundle of a release without roles. `None` for the bundle of a role, whose key no other role may get.
    pub(super) fn of_shared(bundle: Bundle) -> Option<Self> {
        let is_shared = bundle.certificates.identity(&bundle.policy.member_name) == Some(Identity::Shared);
        is_shared.then(|| Self { keyring: Keyring::shared(&bundle.certificates), policy: bundle.policy })
    }

    pub(super) fn of(&self, role: MemberRole) -> Bundle {
        Bundle::new(self.keyring.of(role).clone(), self.policy.clone())
    }

    pub(super) fn to_files(&self) -> Result<Files, BundleError> {
        let mut files = self.keyring.to_files();
        files.insert(ACCESS_FILE.to_owned(), serde_json::to_vec(&self.policy)?);
        Ok(files)
    }

    pub(super) fn from_files(files: &Files) -> Result<Self, BundleError> {
        let policy = serde_json::from_slice(files.get(ACCESS_FILE).ok_or(BundleError::Missing(ACCESS_FILE))?)?;
        Ok(Self { keyring: Keyring::from_files(files)?, policy })
    }
}
